"""Segment an object in the clicked frame with SAM 2.

The user clicks on one error, but a mask usually has many thin ones as well. So the whole object is segmented again,
prompted with its current mask and all clicks in this frame.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping

import numpy as np

from model.masks.roi import Roi, padded_roi
from model.masks.shapes import (
    Image,
    Mask,
    Pixel,
    area,
    click_disc,
    component_at,
    inner_distance,
    iou,
    select_components,
    touching_object,
)
from model.sam2.embedding import Embedding
from model.sam2.network import Sam2

_CACHED_EMBEDDINGS = 4  # 3 MB each
_MAX_BORDER_FRACTION = 0.25  # a mask that covers more of the frame's border is the sky or the ground
_CENTRE_DEPTH = 0.6  # a click is central if it lies this deep in a component, relative to the deepest pixel
_WHOLE_COMPONENT_IOU = 0.7
_LARGE_PART = 0.25  # fraction of an object; a part this large is not removed unless it was clicked
_MIN_CHANGE_DEPTH = 0.4  # a click nearer to the edge of a change (relative depth) meant something smaller

# the stronger a mask prompt, the more SAM 2 copies it, errors included
_WEAK_MASK_LOGIT = 1.5
_STRONG_MASK_LOGIT = 6.0


# anchors are chosen on a grid with this many steps along the longer side
_NUM_ANCHORS = 4
_ANCHOR_GRID = 400

# Telling a separate object from a missing part:
_MAX_SHARED = 0.2  # a candidate mask with a larger fraction inside the object links the click to that object
_MIN_CONTACT = 0.02  # fraction of a candidate's boundary from which it touches the object

# predicted IoU; a limb also scores well, so touching needs more
_MIN_QUALITY_APART = 0.5
_MIN_QUALITY_TOUCHING = 0.94


class _EncoderBudgetError(Exception):
    """``prefetch`` has used its one encoder run and needs another."""


class FrameSegmenter:
    """Segments objects in one frame. Embeddings are cached, so a click near an earlier or prefetched one is fast."""

    def __init__(self, network: Sam2, image: Image) -> None:
        self._network = network
        self._image = image
        self._size = (image.shape[0], image.shape[1])
        self._embeddings: deque[Embedding] = deque(maxlen=_CACHED_EMBEDDINGS)
        self._encoder_budget = math.inf

    def prefetch(self, click: Callable[[FrameSegmenter], object]) -> bool:
        """Compute one embedding for a click (only one, as the pointer may move); return whether all are cached."""
        self._encoder_budget = 1
        try:
            click(self)
        except _EncoderBudgetError:
            return False
        finally:
            self._encoder_budget = math.inf
        return True

    def objects_at(self, point: Pixel) -> list[Mask]:
        """Return the objects that a single click may refer to, largest first; none for a click on the background."""
        disc = click_disc(point, self._size)
        for extent in (np.ones(self._size, bool), disc):  # small objects are only found in a close crop
            embedding = self._embed(extent)
            masks = (each.mask for each in embedding.candidates(point))
            if found := [mask for mask in masks if not _is_background(mask) and not embedding.roi.truncates(mask)]:
                largest, *others = sorted(found, key=area, reverse=True)
                points = dict.fromkeys([*_anchor_points(largest, point), point], True)  # a single point leaves holes
                whole = embedding.refine(largest, points, mask_logit=_WEAK_MASK_LOGIT, may_grow=True)
                return [whole.mask | disc, *others]
        return []

    def is_separate(self, mask: Mask, point: Pixel, *, at_edge: bool) -> bool:
        """Return whether a click outside an object's mask is on another object rather than on a missing part.

        For a click on a part, one of SAM 2's three candidates (subpart, part, whole) usually extends into the mask.
        """
        embedding = self._embed(mask | click_disc(point, self._size))
        candidates = embedding.candidates(point)
        if not candidates or any(area(each.mask & mask) > _MAX_SHARED * area(each.mask) for each in candidates):
            return False
        largest = max(candidates, key=lambda each: area(each.mask))
        if at_edge or touching_object(largest.mask, mask.view(np.uint8), _MIN_CONTACT):
            return largest.quality > _MIN_QUALITY_TOUCHING and not embedding.roi.truncates(largest.mask)
        return candidates[0].quality > _MIN_QUALITY_APART

    def component_to_remove(self, mask: Mask, point: Pixel) -> Mask | None:
        """Return the clicked connected component of a mask if a negative click refers to all of it."""
        component = component_at(mask, point)
        depth = inner_distance(component)
        if depth[point[::-1]] < _CENTRE_DEPTH * depth.max():
            return None
        if 2 * area(component) < area(mask):
            return component
        best = self._embed(mask).candidates(point)[:1]
        return component if any(iou(each.mask & mask, component) > _WHOLE_COMPONENT_IOU for each in best) else None

    def segment(self, mask: Mask, point: Pixel, clicks: Mapping[Pixel, bool], *, is_refined: bool) -> Mask:
        """Return an object's mask after a click.

        Args:
            mask: The object's current mask.
            point: The new click.
            clicks: This and earlier clicks in the frame, True for positive ones.
            is_refined: Whether SAM 2 has refined the mask before. It is then mostly right and is changed cautiously.
        """
        disc = click_disc(point, self._size)
        adds = clicks[point]
        points = {**dict.fromkeys(_anchor_points(mask, point), True), **clicks}
        logit = _STRONG_MASK_LOGIT if is_refined and not adds else _WEAK_MASK_LOGIT
        result = self._embed(mask | disc).refine(mask, points, mask_logit=logit, may_grow=adds).mask
        if is_refined:
            result = result | mask if adds else result
            change = select_components(result ^ mask, disc, lambda size, clicked: clicked > 0)
            depth = inner_distance(change)
            if depth[disc].max() < _MIN_CHANGE_DEPTH * depth.max():
                result ^= change
        else:
            large = _LARGE_PART * area(mask)
            result |= select_components(mask & ~result, disc, lambda size, clicked: (size > large) & (clicked == 0))
        for each, label in clicks.items():
            if result[each[::-1]] != label:
                result[click_disc(each, self._size)] = label
        return result

    def _embed(self, mask: Mask) -> Embedding:
        """Return an embedding whose ROI fits around a mask."""
        roi = padded_roi(mask)
        embedding = next((each for each in self._embeddings if _is_reusable(each.roi, roi, mask)), None)
        if embedding is None:
            if not self._encoder_budget:
                raise _EncoderBudgetError
            self._encoder_budget -= 1
            self._embeddings.append(embedding := Embedding.of(self._network, self._image, roi))
        return embedding


def _anchor_points(mask: Mask, point: Pixel) -> list[Pixel]:
    """Return positive prompts that preserve an object: interior points, by farthest-point sampling from the click."""
    stride = math.ceil(max(mask.shape) / _ANCHOR_GRID)
    small = np.ascontiguousarray(mask[::stride, ::stride])
    depth = inner_distance(select_components(small, small, lambda size, _: size > _LARGE_PART * size.max()))
    is_interior = depth > depth.max() / 3
    positions = np.argwhere(is_interior)[:, ::-1] * stride
    weights = np.sqrt(depth[is_interior])
    chosen = [point]
    distances = np.full(len(positions), np.inf)
    for _ in range(min(_NUM_ANCHORS, len(positions))):
        distances = np.minimum(distances, np.hypot(*(positions - chosen[-1]).T))
        x, y = positions[(weights * distances).argmax()].tolist()
        chosen.append((x, y))
    return chosen[1:]


def _is_reusable(cached: Roi, wanted: Roi, mask: Mask) -> bool:
    return cached.area < 2 * wanted.area and area(cached.crop(mask)) == area(mask)


def _is_background(mask: Mask) -> bool:
    return bool(np.concatenate([mask[0], mask[-1], mask[:, 0], mask[:, -1]]).mean() > _MAX_BORDER_FRACTION)
