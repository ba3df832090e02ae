"""Soft segments in training: pooling of pixel values over them, broadcasting back to pixels, and their IoU."""

from __future__ import annotations

import torch
from jaxtyping import Float
from torch import Tensor

MIN_MASS = 1e-6
"""Floor of a mask's sum, so that an empty segment averages to 0; the released code of AMD and RCF gives NaN."""


def segment_averages(values: Float[Tensor, "b c h w"], masks: Float[Tensor, "b k h w"]) -> Float[Tensor, "b k c"]:
    """Average the values of pixels over each segment, weighted by its mask."""
    masks = masks.flatten(2)
    return masks @ values.flatten(2).mT / masks.sum(-1, keepdim=True).clamp_min(MIN_MASS)


def blend(values: Float[Tensor, "b k c"], masks: Float[Tensor, "b k h w"]) -> Float[Tensor, "b c h w"]:
    """Give each pixel the values of its segments, weighted by their masks."""
    return torch.einsum("bkc,bkhw->bchw", values, masks)


def soft_iou(found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, " b"]:
    """Return the IoU of each pair of masks, smoothed by one pixel so that two empty masks score 1."""
    overlap = (found * target).sum((1, 2))
    return (overlap + 1) / (found.sum((1, 2)) + target.sum((1, 2)) - overlap + 1)
