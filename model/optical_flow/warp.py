"""Backward warping by optical flow, and occlusion detection from the flow in the opposite direction."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Literal

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

MIN_COVERAGE = 0.2
"""A pixel is visible if the other frame covers this fraction of it (released ARFlow and AMD code)."""

_MAX_PRIORITY = 4.0  # the logarithm of the largest weight in softmax splatting; the smallest weight is 1
_OWN_WEIGHT = 0.01


def warp(
    image: Float[Tensor, "b c h w"],
    flow: Float[Tensor, "b 2 h w"],
    padding: Literal["border", "zeros"] = "border",
) -> Float[Tensor, "b c h w"]:
    """Sample ``image`` at pixel + flow, bilinearly: the content of the second frame on the grid of the first.

    ``flow`` is in pixels of this resolution, with channel 0 along columns. Outside the image, ``border`` padding
    replicates the edge (ARFlow, AMD) and ``zeros`` fades to 0 over one pixel (PWC-Net). Differentiable in both tensors.
    """
    height, width = image.shape[-2:]
    columns, rows = (pixel_grid(flow) + flow).unbind(1)
    # -1 and 1 are the centres of the outermost pixels
    scaled = torch.stack([2 * columns / max(width - 1, 1) - 1, 2 * rows / max(height - 1, 1) - 1], dim=-1)
    return F.grid_sample(image, scaled, mode="bilinear", padding_mode=padding, align_corners=True)


def warp_mask(mask: Float[np.ndarray, "h w"], backward_flow: Tensor | np.ndarray) -> Float[np.ndarray, "h w"]:
    """Propagate a soft mask to another frame by ``warp``, given the flow [2, h, w] from that frame back to its own."""
    return warp(torch.as_tensor(mask)[None, None].float(), torch.as_tensor(backward_flow)[None].float())[0, 0].numpy()


def pixel_grid(like: Float[Tensor, "b c h w"]) -> Float[Tensor, "2 h w"]:
    """Return the column and row index of each pixel, with the dtype and device of ``like``."""
    height, width = like.shape[-2:]
    columns = torch.arange(width, dtype=like.dtype, device=like.device)
    rows = torch.arange(height, dtype=like.dtype, device=like.device)
    return torch.stack([columns.expand(height, width), rows[:, None].expand(height, width)])


def occluded(opposite_flow: Float[Tensor, "b 2 h w"]) -> Bool[Tensor, "b 1 h w"]:
    """Return which pixels of a frame are occluded in the other frame. Not differentiable.

    ``opposite_flow`` leads from the other frame to this one and is splatted bilinearly. A pixel that receives less than
    ``MIN_COVERAGE`` has no correspondence (the range map of Wang et al., CVPR 2018; released ARFlow and AMD code).
    """
    return coverage(opposite_flow.detach()) < MIN_COVERAGE


def coverage(flow: Float[Tensor, "b 2 h w"]) -> Float[Tensor, "b 1 h w"]:
    """Splat ones along ``flow``: the result is 1 everywhere for zero flow, and pixels that leave the frame are lost."""
    return _splat(torch.ones_like(flow[:, :1]), flow)


def inverted(flow: Float[Tensor, "b 2 h w"]) -> Float[Tensor, "b 2 h w"]:
    """Return the flow in the opposite direction, by softmax splatting (Niklaus and Liu, CVPR 2020).

    Where vectors collide, those that differ most from the median win, because objects are in front of the background.
    A pixel that no vector reaches gets its own, negated.
    """
    residual = (flow - flow.flatten(2).median(2).values[..., None, None]).square().sum(1, keepdim=True).sqrt()
    weights = (_MAX_PRIORITY * residual / residual.amax((2, 3), keepdim=True).clamp_min(1e-3)).exp()
    total, weight = _splat(torch.cat([flow * weights, weights], 1), flow).split(2, 1)
    return -(total + _OWN_WEIGHT * flow) / (weight + _OWN_WEIGHT)


def _splat(values: Float[Tensor, "b c h w"], flow: Float[Tensor, "b 2 h w"]) -> Float[Tensor, "b c h w"]:
    """Add each value to the four pixels around the end of its vector."""
    height, width = flow.shape[-2:]
    columns, rows = (pixel_grid(flow) + flow).flatten(2).split(1, 1)
    sums = values.new_zeros(*values.shape[:2], height * width)
    for (column, across), (row, down) in product(_neighbours(columns, width), _neighbours(rows, height)):
        sums.scatter_add_(2, (row * width + column).expand_as(sums), across * down * values.flatten(2))
    return sums.view(values.shape)


def _neighbours(positions: Tensor, length: int) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield the index and the linear weight of the pixel on either side. The weight is 0 outside the axis."""
    before = positions.floor()
    fraction = positions - before
    for index, weight in ((before, 1 - fraction), (before + 1, fraction)):
        clamped = index.clamp(0, length - 1)
        yield clamped.long(), weight * (clamped == index)


def other_frames(pairs: Float[Tensor, "n ..."]) -> Float[Tensor, "n ..."]:
    """Swap the halves of a batch that holds the first frames of some pairs, then their second frames."""
    return pairs.roll(len(pairs) // 2, dims=0)
