"""Finds objects without a user: a rough foreground supplies the prompts, and SAM 2's own scores say which to trust.

A box around the foreground gives one mask for everything in it. A single point gives a whole object with a high
predicted IoU, or a part with a lower one, which is how objects that touch are told apart.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.roi import Roi
from model.masks.shapes import Array, Ids, Image, Mask, area, inner_distance, iou, select_components
from model.sam2.embedding import Candidate, Embedding

_SQUARE = np.ones((3, 3), np.uint8)


@dataclass(frozen=True, eq=False)
class FrameProposals:
    """What was found in one frame: disjoint ``objects``, the ``instances`` that single points gave, and the prompt."""

    objects: Sequence[Candidate]
    instances: Sequence[Candidate]
    foreground: Mask


@dataclass(frozen=True, kw_only=True)
class ObjectDiscovery:
    """Proposes objects in single frames, and chooses the frame from which to track them."""

    max_points: int = 10
    """Point prompts per frame."""
    max_boxes: int = 6
    """Box prompts per frame, for the largest objects."""
    mask_logit: float = 1.5
    """Magnitude of the mask prompt. SAM 2 copies a stronger one, errors included."""
    min_quality: float = 0.85
    """Predicted IoU from which a mask is trusted."""
    plausible_quality: float = 0.6
    """Of a point's masks with this predicted IoU, only the largest counts: the others are its parts."""
    completion_quality: float = 0.75
    """A point's mask with this predicted IoU replaces the mask of a box that it contains."""
    min_support: float = 0.3
    """Fraction of a mask that must lie in the foreground."""
    min_area_fraction: float = 0.003
    """Of the ROI. Smaller objects have too few pixels in SAM 2's output."""
    max_overlap: float = 0.25
    """A mask with a larger fraction inside other objects is no new object."""
    min_covered: float = 0.6
    """Several instances replace the box's mask if they cover this fraction of it ..."""
    min_remainder: float = 0.12
    """... and a remainder of this fraction is another object. A single instance must leave less."""
    diffuse_contrast: tuple[float, float] = (0.25, 0.6)
    """A region next to an instance is smoke or a shadow if the image gradients inside it and along its outline are
    below these fractions of the instance's."""
    box_trust: float = 0.85
    """Factor on the trust in a frame with a mask from a box, which may have cut a part off."""

    def propose(self, embedding: Embedding, image: Image, ids: Ids) -> FrameProposals:
        """Return the objects of a frame, given its label-free id map."""
        ids = embedding.roi.paste(embedding.roi.crop(ids), embedding.size)
        foreground = ids > 0
        least = self.min_area_fraction * embedding.roi.area
        pointed = self._point_masks(embedding, foreground, least)
        objects = list[Candidate]()
        nothing = np.zeros_like(foreground)
        instances = self._disjoint((each for each in pointed if each.quality >= self.min_quality), nothing)
        edges = _edge_strength(image, embedding.roi)
        for group in _groups(ids, least)[: self.max_boxes]:
            whole = embedding.refine(group, {}, mask_logit=self.mask_logit, may_grow=False)
            parts = [each for each in instances if _inside(each.mask, group | whole.mask) > self.min_support]
            objects += self._split(embedding, self._completed(whole, pointed), parts, edges)
        instances = [each for each in instances if not self._is_diffuse(each.mask, instances, edges)]
        return FrameProposals(
            self._disjoint((each for each in objects if area(each.mask) > least), nothing), instances, foreground
        )

    def choose(
        self, proposals: Mapping[int, FrameProposals], tracked: Mapping[int, Mask]
    ) -> tuple[int, list[Candidate]]:
        """Return the best frame to start tracks in, and its objects that are not ``tracked`` yet, largest first.

        The frame has as many new objects as at least two frames have, so that one false split does not count.
        """
        new = {frame: self._untracked(each, tracked.get(frame)) for frame, each in proposals.items()}
        counts = sorted(map(len, new.values()), reverse=True)
        count = counts[1] if len(counts) > 1 and (counts[1] or tracked) else counts[0]

        def trust(frame: int) -> float:
            masks = [each.mask for each in new[frame]] + ([tracked[frame]] if frame in tracked else [])
            factor = 1.0 if all(each in proposals[frame].instances for each in new[frame]) else self.box_trust
            mean = float(np.mean([each.quality * each.stability for each in new[frame]]))
            return factor * mean * iou(np.any(masks, 0), proposals[frame].foreground)

        if not count:
            return min(new), []
        best = max((frame for frame in new if len(new[frame]) == count), key=trust)
        return best, new[best]

    def _untracked(self, proposals: FrameProposals, tracked: Mask | None) -> list[Candidate]:
        if tracked is None:
            return list(proposals.objects)
        found = (*proposals.objects, *proposals.instances)
        return self._disjoint((each for each in found if each.quality >= self.min_quality), tracked)

    def _point_masks(self, embedding: Embedding, foreground: Mask, least: float) -> list[Candidate]:
        """Prompt with single points, each as deep as possible in the foreground that is still unexplained."""
        open_area = foreground.copy()
        found = []
        for _ in range(self.max_points):
            depth = inner_distance(open_area)
            _, radius, _, point = cv2.minMaxLoc(depth)
            if 4 * radius**2 < least / 2:
                break
            cv2.circle(open_area.view(np.uint8), point, round(radius), 0, cv2.FILLED)
            plausible = (
                each
                for each in embedding.candidates((point[0], point[1]))
                if each.quality > self.plausible_quality and _inside(each.mask, foreground) > self.min_support
            )
            largest = max(plausible, key=lambda each: area(each.mask), default=None)
            if largest and area(largest.mask) > least:
                found.append(largest)
                if largest.quality >= self.min_quality:
                    open_area &= ~largest.mask
        return found

    def _completed(self, boxed: Candidate, pointed: Sequence[Candidate]) -> Candidate:
        """Return the object of which the mask of a box is only a part, such as a moving arm; or else that mask."""
        wholes = (
            each
            for each in pointed
            if each.quality >= self.completion_quality
            and _inside(boxed.mask, each.mask) > 1 - self.min_remainder > _inside(each.mask, boxed.mask)
        )
        return max(wholes, key=lambda each: each.quality, default=boxed)

    def _split(
        self, embedding: Embedding, whole: Candidate, parts: Sequence[Candidate], edges: Array
    ) -> list[Candidate]:
        """Return the objects that the mask of a box consists of, given the instances in it."""
        rest = whole.mask & ~np.any([np.zeros_like(whole.mask), *(each.mask for each in parts)], 0)
        fraction = area(rest) / max(1, area(whole.mask))
        solid = [each for each in parts if not self._is_diffuse(each.mask, parts, edges)]
        if parts and (fraction < self.min_remainder or self._is_diffuse(rest, parts, edges)):
            return solid
        if len(parts) < 2 or fraction > 1 - self.min_covered:
            return [whole]
        rest = cv2.morphologyEx(rest.view(np.uint8), cv2.MORPH_OPEN, _SQUARE).view(bool)
        rest = select_components(rest, rest, lambda size, _: size > self.min_remainder * area(whole.mask))
        if not rest.any():
            return solid
        return [*solid, embedding.refine(rest, {}, mask_logit=self.mask_logit, may_grow=False)]

    def _is_diffuse(self, mask: Mask, instances: Sequence[Candidate], edges: Array) -> bool:
        """Return whether a region has neither texture nor a sharp outline, unlike a large instance that it touches."""
        for other in instances:
            near = cv2.dilate(other.mask.view(np.uint8), _SQUARE, iterations=2).view(bool)
            if other.mask is not mask and 4 * area(other.mask) > area(mask) and (near & mask).any():
                limits = _contrast(other.mask, edges, np.zeros_like(mask)) * self.diffuse_contrast
                if (_contrast(mask, edges, near) < limits).all():
                    return True
        return False

    def _disjoint(self, candidates: Iterable[Candidate], taken: Mask) -> list[Candidate]:
        """Return the candidates that overlap neither ``taken`` nor a larger candidate, largest first."""
        kept = []
        for each in sorted(candidates, key=lambda each: -area(each.mask)):
            if _inside(each.mask, taken) < self.max_overlap:
                kept.append(each)
                taken = taken | each.mask
        return kept


def _groups(ids: Ids, least: float) -> list[Mask]:
    """Return the connected components above an area, joined where they mostly have the same id, largest first."""
    _, components, stats, _ = cv2.connectedComponentsWithStats((ids > 0).view(np.uint8))
    sizes = stats[1:, cv2.CC_STAT_AREA]
    groups = dict[int, Mask]()
    for number in np.flatnonzero(sizes > max(least, 0.1 * sizes.max(initial=0))) + 1:
        mask = components == number
        owner = int(np.bincount(ids[mask]).argmax())
        groups[owner] = mask | groups.get(owner, False)
    return sorted(groups.values(), key=area, reverse=True)


def _edge_strength(image: Image, roi: Roi) -> Float[np.ndarray, "H W"]:
    """Return the magnitude of the colour gradient inside the ROI, at a scale relative to its size."""
    crop = roi.resized(image, (224, 224)).astype(np.float32)
    squares = np.square(cv2.Sobel(crop, -1, 1, 0)) + np.square(cv2.Sobel(crop, -1, 0, 1))
    return roi.paste(np.sqrt(squares.mean(2)), (image.shape[0], image.shape[1]))


def _contrast(mask: Mask, edges: Array, ignored: Mask) -> Float[np.ndarray, " 2"]:
    """Return the mean edge strength inside a mask and along its outline; infinite where there are no such pixels."""
    inner = cv2.erode(mask.view(np.uint8), _SQUARE, iterations=2).view(bool)
    values = (edges[each & ~ignored] for each in (inner, mask & ~inner))
    return np.array([each.mean() if each.size else np.inf for each in values])


def _inside(mask: Mask, other: Mask) -> float:
    """Return the fraction of ``mask`` that lies in ``other``."""
    return area(mask & other) / max(1, area(mask))
