"""Intersection over union of soft masks, for training."""

from __future__ import annotations

from jaxtyping import Float
from torch import Tensor


def soft_iou(found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, " b"]:
    """Return the IoU of each pair of masks, smoothed by one pixel so that two empty masks score 1."""
    overlap = (found * target).sum((1, 2))
    return (overlap + 1) / (found.sum((1, 2)) + target.sum((1, 2)) - overlap + 1)
