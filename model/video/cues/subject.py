"""Reduces the foreground of a shot to its subject: what lasts through the shot, and has most of its motion."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.boxes import boxes_of, intersections
from model.masks.regions import Region, components
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Mask
from model.video.background import evenly_spaced
from model.video.camera import CameraMotion
from model.video.change import OBJECT_CHANGE, changes
from model.video.chunk import ChunkResult, frames_in
from model.video.cues.fusion import propagated
from model.video.cues.proposals import spread
from model.video.flow import ChunkFlow
from model.video.keyframes import Keyframes
from model.video.spool import ProbabilitySpool

_MOTION_WEIGHT = 3.0  # of a pixel that moves, beside its area
_HIDDEN_SECONDS = 0.3
_NUM_VOTERS = 8
_NUM_NEIGHBOURS = 3
_RIM = np.ones((3, 3), np.uint8)


@dataclass(frozen=True, kw_only=True)
class SubjectSelection:
    """Follows one region through the shot, and removes from it what distant frames take for background."""

    reach: float = 0.35
    """Of a region's size. Within it lie its other parts, and the region itself in the next frame."""
    switch_seconds: float = 1.5
    """Another region must lead for this long to become the subject."""
    min_margin: float = -0.2
    """By how much a patch may resemble the background of distant frames more than their subject, as a cosine."""
    max_small_area: float = 0.04
    """Of the frame. In a long static shot, a smaller subject is chosen among all objects, which is much faster."""

    def is_small(self, camera: CameraMotion, frame_rate: float) -> bool:
        """Return whether the camera is static throughout, and the largest region that changes is usually small."""
        first, *others = camera.stretches
        if others or not first.is_static:
            return False
        changed = (each > OBJECT_CHANGE for each in changes(camera, evenly_spaced(len(first.frames))[::2], frame_rate))
        areas = [max((each.area for each in components(mask, 1)[1]), default=0) / mask.size for mask in changed]
        return bool(np.median(areas) < self.max_small_area)

    def select(
        self,
        masks: Float[Tensor, "t h w"],
        motion: Float[Tensor, "t h w"],
        keyframes: Keyframes | None,
        flow: ChunkFlow,
        frame_rate: float,
    ) -> Float[Tensor, "t h w"]:
        """Return the probabilities of the subject. Without ``keyframes``, only separate regions are removed."""
        masks = self.followed(masks, motion, frame_rate)
        if keyframes is None:
            return masks
        margins = votes(keyframes.features, keyframes.to_patches(masks[keyframes.indices]))
        limits = keyframes.to_masks(torch.sigmoid(4 * (1 - margins / self.min_margin)))
        for mask, limit in zip(masks, propagated(limits, keyframes.indices, flow), strict=True):
            mask.clamp_(max=limit)
        return self.followed(masks, motion, frame_rate)

    def followed(
        self, masks: Float[Tensor, "t h w"], motion: Float[Tensor, "t h w"], frame_rate: float
    ) -> Float[Tensor, "t h w"]:
        """Return the masks without the regions that are not the subject's."""
        kept = masks.clone()
        others = self._others((each.numpy() > 0.5 for each in masks), motion.numpy(), masks.shape[1:], frame_rate)
        for mask, is_other in zip(kept.numpy(), others, strict=True):
            mask[is_other] = 0
        return kept

    def among(self, found: ChunkResult, frame_rate: float) -> ChunkResult:
        """Reduce a result with all moving objects to the one that leads."""
        tracks = found.tracks
        others = self._others((each > 0 for each in tracks.ids), None, tracks.ids[0].shape, frame_rate)
        masks = ProbabilitySpool()
        ids = RunLengthIds()
        for soft, own, is_other in zip(found.segments.groups(), tracks.ids, others, strict=True):
            masks.extend([soft * torch.from_numpy(~is_other)])
            ids.append((own * ~is_other).astype(np.uint16))
        return replace(found, segments=masks, tracks=replace(tracks, ids=ids, embeddings={}).as_one())

    def _others(
        self, masks: Iterable[Mask], motion: np.ndarray | None, size: tuple[int, ...], frame_rate: float
    ) -> Iterator[Mask]:
        """Yield the regions of each frame that are far from its leading one. A partly hidden subject keeps its size."""
        regions = [components(mask, 1)[1] for mask in masks]
        sizes_px = np.sqrt([max((each.area for each in own), default=0) for own in regions])
        radius = frames_in(_HIDDEN_SECONDS, frame_rate)
        reach_px = [self.reach * sizes_px[max(0, t - radius) : t + radius + 1].max() for t in range(len(regions))]
        leaders = _leaders(regions, motion, reach_px, frames_in(self.switch_seconds, frame_rate))
        for frame, own in enumerate(regions):
            others = np.zeros(size, np.uint8)
            if len(own) > 1:
                outside = np.ones(size, np.uint8)
                outside[leaders[frame].box][leaders[frame].mask] = 0
                distances_px = cv2.distanceTransform(outside, cv2.DIST_L2, 3)
                for each in own:
                    others[each.box][each.mask] = distances_px[each.box][each.mask].min() > reach_px[frame]
            yield cv2.dilate(others, _RIM) > 0


def _leaders(
    regions: Sequence[Sequence[Region]], motion: np.ndarray | None, reach_px: Sequence[float], cost: int
) -> dict[int, Region]:
    """Choose a region in each frame that has any, by the Viterbi algorithm. A jump costs ``cost`` frames.

    Each frame counts the same, so something large that passes briefly does not outweigh the subject.
    """
    totals = np.zeros(1)
    boxes = np.zeros((1, 4))
    origins = dict[int, np.ndarray]()
    for frame, own in filter(lambda each: each[1], enumerate(regions)):
        mass = np.array([each.area for each in own], float)
        if motion is not None:
            mass += [_MOTION_WEIGHT * motion[frame][each.box][each.mask].sum() for each in own]
        grown = boxes_of(own) + reach_px[frame] * np.array([-1, -1, 1, 1])
        paths = totals[:, None] - cost * (intersections(boxes, grown) == 0) * bool(origins)
        origins[frame] = paths.argmax(0)
        totals = paths.max(0) + mass / mass.max()
        boxes = grown
    leaders = {}
    state = int(totals.argmax())
    for frame, origin in reversed(origins.items()):
        leaders[frame] = regions[frame][state]
        state = int(origin[state])
    return leaders


def votes(
    features: Float[Tensor, "n c rows columns"], labels: Float[Tensor, "n rows columns"]
) -> Float[Tensor, "n rows columns"]:
    """Return by how much each patch resembles the foreground of distant keyframes more than their background.

    This is the median over those keyframes, so what is foreground only for a while gets a negative margin.
    """
    mean = features.mean((0, 2, 3), dtype=torch.float32)[:, None]
    sides = [(each > 0.6, each < 0.4) for each in labels.flatten(1)]
    able = [number for number, own in enumerate(sides) if min(int(each.sum()) for each in own) >= _NUM_NEIGHBOURS]
    margins = torch.zeros_like(labels)

    def patches(number: int) -> Tensor:
        return F.normalize(features[number].flatten(1).float() - mean, dim=0)

    for number, margin in enumerate(margins):
        own = patches(number).T
        found = []
        for voter in spread([each for each in able if 5 * abs(each - number) >= len(labels)], _NUM_VOTERS):
            similarity = (own @ patches(voter)).cpu()
            inside, outside = (similarity[:, side].topk(_NUM_NEIGHBOURS).values.mean(1) for side in sides[voter])
            found.append(inside - outside)
        if found:
            margin[:] = torch.stack(found).median(0).values.view_as(margin)
    return margins
