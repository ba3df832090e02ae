"""Regions of interest (ROIs) around what moves: left, top, right and bottom, as fractions of the frame.

A vision transformer has a fixed budget of patches. Cropping to the ROI spends it on the object.
"""

from __future__ import annotations

from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.soft import WHOLE_FRAME


@dataclass(frozen=True, kw_only=True)
class RoiSelection:
    """Finds one temporally smooth box per frame around the motion masks."""

    outlier_fraction: float = 0.015
    """Fraction of the mask that is ignored on each side, so that distant specks do not widen the box."""
    min_area_fraction: float = 0.0005
    """A frame with a smaller mask takes the box of the nearest frame that has enough."""
    enlargement: float = 1.5
    """Factor on the box's sides, which adds context."""
    min_side_fraction: float = 0.3
    """Minimum side of the box, as a fraction of the frame's side."""
    smoothing_seconds: float = 0.25
    """Time before and after over which the box is smoothed."""

    def select(self, motion: Float[Tensor, "t h w"], frame_rate: float) -> Float[Tensor, "t 4"]:
        """Return the ROI of each frame; the whole frame if nothing moves in the clip."""
        height, width = motion.shape[1:]
        by_column = motion.new_empty(len(motion), width)
        by_row = motion.new_empty(len(motion), height)
        for frame, mask in enumerate(motion):  # a copy of all masks would take 170 MB per minute
            confident = mask * (mask > 0.5)
            by_column[frame] = confident.sum(0)
            by_row[frame] = confident.sum(1)
        moving = (by_row.sum(1) > self.min_area_fraction * height * width).nonzero()[:, 0]
        if not len(moving):
            return WHOLE_FRAME.repeat(len(motion), 1)
        left, right = self._extent(by_column[moving])
        top, bottom = self._extent(by_row[moving])
        nearest = (torch.arange(len(motion))[:, None] - moving).abs().argmin(1)
        boxes = torch.stack([left, top, right, bottom], 1)[nearest]
        smooth = []
        radius = round(self.smoothing_seconds * frame_rate)
        for frame in range(len(boxes)):
            near = boxes[max(0, frame - radius) : frame + radius + 1]
            low, high = near[:, :2].quantile(0.2, 0), near[:, 2:].quantile(0.8, 0)
            centre = (low + high) / 2
            half = ((high - low) * self.enlargement).clamp_min(self.min_side_fraction) / 2
            smooth.append(torch.cat([centre - half, centre + half]).clamp(0, 1))
        return torch.stack(smooth)

    def _extent(self, profile: Float[Tensor, "n s"]) -> tuple[Float[Tensor, " n"], Float[Tensor, " n"]]:
        """Return where the mass of each projection begins and ends, as fractions of its length."""
        mass = profile.cumsum(1) / profile.sum(1, keepdim=True)
        begins = (mass < self.outlier_fraction).sum(1)
        ends = (mass < 1 - self.outlier_fraction).sum(1) + 1
        return begins / profile.shape[1], ends / profile.shape[1]
