"""The DINOv2 features of a chunk's keyframes, which the cues and the tracker share."""

from __future__ import annotations

from dataclasses import dataclass, replace

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.soft import crop_mask, paste_masks


@dataclass(frozen=True, kw_only=True, eq=False)
class Keyframes:
    """The frames on which DINOv2 ran, each cropped to a region of interest (ROI)."""

    indices: list[int]
    rois: Float[Tensor, "n 4"]
    """Left, top, right and bottom, as fractions of the frame."""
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
