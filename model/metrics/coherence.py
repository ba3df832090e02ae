"""Feature coherence, a label-free score of a mask: patches that look alike should be on the same side of it.

A mask loses by a part of an object that it leaves out, and by water, smoke or shadow that it takes in. Optical flow and
a teacher's masks have these errors themselves, so scores that rest on them prefer the teacher to a better model.
Patches do not resolve boundaries, so a mask that is a few pixels too wide loses nothing.
"""

from __future__ import annotations

from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.soft import crop_mask

_TEMPERATURE = 0.1  # of the softmax over cosine similarities
_MIN_OVERLAP = 0.6


def feature_coherence(
    mask: Bool[Tensor, "h w"],
    features: Float[Tensor, "c rows columns"],
    roi: Float[Tensor, " 4"],
    moving: Bool[Tensor, "h w"] | None = None,
) -> float:
    """Return the soft IoU of a mask with its leave-one-out prediction from similar patches, 0..1.

    Args:
        mask: the mask of a whole frame.
        features: patch features of the region of interest.
        roi: its left, top, right and bottom, as fractions of the frame.
        moving: a rough mask of the objects that are meant. Any other object is coherent too, and so is the whole frame,
            so the score falls in proportion once the IoU with this mask is below 0.6.
    """
    unit = F.normalize(features.float().flatten(1), dim=0).cpu()
    patches = crop_mask(mask.float(), roi, features.shape[1:]).flatten()
    predicted = (unit.T @ unit / _TEMPERATURE).fill_diagonal_(-float("inf")).softmax(1) @ patches
    overlap = 1.0 if moving is None else min(1.0, _iou(mask, moving) / _MIN_OVERLAP)
    return _iou(patches, predicted) * overlap


def _iou(first: Tensor, second: Tensor) -> float:
    return float(first.minimum(second).sum()) / max(float(first.maximum(second).sum()), 1e-6)
