"""The keyframes of a chunk: their regions of interest (ROIs), and the DINOv2 features that cues and tracker share.

A vision transformer has a fixed budget of patches, and cropping to the ROI spends it on the object. A ROI is left, top,
right and bottom, as fractions of the frame.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.soft import WHOLE_FRAME, crop_mask, paste_masks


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


@dataclass(frozen=True, kw_only=True, eq=False)
class Keyframes:
    """The frames on which DINOv2 ran, each cropped to its ROI."""

    indices: list[int]
    rois: Float[Tensor, "n 4"]
    features: Float[Tensor, "n c rows columns"]
    objectness: Float[Tensor, "n rows columns"]
    size: tuple[int, int]
    """Rows and columns of the chunk's masks."""
    warning: str | None = None
    trained: Float[Tensor, "n _h _w"] | None = None
    """The foreground of each ROI according to the user's model, if it reads the same tokens as the bundled head."""

    def with_both_heads(self) -> Keyframes:
        """Return the keyframes with the mean of ``objectness`` and ``trained``, in logit space, as their objectness."""
        if self.trained is None:
            return self
        return replace(self, objectness=mean_of_heads(self.objectness, self.trained))

    def to_patches(self, masks: Float[Tensor, "n h w"]) -> Float[Tensor, "n rows columns"]:
        """Average the ROIs of the keyframes' masks onto the patch grid."""
        grid = self.features.shape[-2:]
        return torch.stack([crop_mask(mask, roi, grid) for mask, roi in zip(masks, self.rois, strict=True)])

    def to_masks(self, patches: Float[Tensor, "n _rows _columns"]) -> Float[Tensor, "n h w"]:
        """Paste the values of patches into masks of the whole keyframes."""
        return paste_masks(patches, self.rois, self.size)


def mean_of_heads(*heads: Tensor) -> Float[Tensor, "n rows columns"]:
    """Average probabilities in logit space, on the grid of the first."""
    _, rows, columns = heads[0].shape
    return torch.stack([F.adaptive_avg_pool2d(each, (rows, columns)) for each in heads]).logit(1e-3).mean(0).sigmoid()
