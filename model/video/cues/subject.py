"""Reduces the foreground of a shot to its subject: what lasts through the shot, and has most of its motion."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.boxes import boxes_of, intersections
from model.masks.regions import Region, components
from model.video.chunk import frames_in
from model.video.cues.fusion import propagated
from model.video.cues.proposals import spread
from model.video.flow import ChunkFlow
from model.video.keyframes import Keyframes

_MOTION_WEIGHT = 3.0  # of a pixel that moves, beside its area
_NUM_VOTERS = 8
_NUM_NEIGHBOURS = 3
_RIM = np.ones((3, 3), np.uint8)


@dataclass(frozen=True, kw_only=True)
class SubjectSelection:
    """Follows one region through the shot, and removes from it what distant frames take for background."""

    reach: float = 0.35
    """Of a region's size. Within it lie its other parts, and the region itself in the next frame."""
    switch_seconds: float = 0.3
    """Another region must lead for this long to become the subject."""
    min_margin: float = -0.2
    """By how much a patch may resemble the background of distant frames more than their subject, as a cosine."""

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
        """Keep the leading region of each frame, and those near it. A subject that is partly hidden keeps its size."""
        regions = [components(mask.numpy() > 0.5, 1)[1] for mask in masks]
        sizes_px = np.sqrt([max((each.area for each in own), default=0) for own in regions])
        radius = frames_in(self.switch_seconds, frame_rate)
        reach_px = [self.reach * sizes_px[max(0, t - radius) : t + radius + 1].max() for t in range(len(masks))]
        kept = masks.clone()
        for frame, leader in _leaders(regions, motion.numpy(), reach_px, radius).items():
            outside, others = np.ones(masks.shape[1:], np.uint8), np.zeros(masks.shape[1:], np.uint8)
            outside[leader.box][leader.mask] = 0
            distances_px = cv2.distanceTransform(outside, cv2.DIST_L2, 3)
            for each in regions[frame]:
                others[each.box][each.mask] = distances_px[each.box][each.mask].min() > reach_px[frame]
            kept[frame].numpy()[cv2.dilate(others, _RIM) > 0] = 0
        return kept


def _leaders(
    regions: Sequence[Sequence[Region]], motion: Float[np.ndarray, "t h w"], reach_px: Sequence[float], cost: int
) -> dict[int, Region]:
    """Choose a region in each frame that has any, by the Viterbi algorithm. A jump costs ``cost`` frames.

    Each frame counts the same, so something large that passes briefly does not outweigh the subject.
    """
    totals, boxes = np.zeros(1), np.zeros((1, 4))
    origins = dict[int, np.ndarray]()
    for frame, own in filter(lambda each: each[1], enumerate(regions)):
        mass = np.array([each.area + _MOTION_WEIGHT * motion[frame][each.box][each.mask].sum() for each in own])
        grown = boxes_of(own) + reach_px[frame] * np.array([-1, -1, 1, 1])
        paths = totals[:, None] - cost * (intersections(boxes, grown) == 0) * bool(origins)
        origins[frame] = paths.argmax(0)
        totals, boxes = paths.max(0) + mass / mass.max(), grown
    leaders = {}
    state = int(totals.argmax())
    for frame, origin in reversed(origins.items()):
        leaders[frame], state = regions[frame][state], int(origin[state])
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
