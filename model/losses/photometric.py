"""AMD's loss (Liu et al., NeurIPS 2021): the difference between a frame and the other one, warped by the flow.

Both frames of each pair lie in one batch, all first frames before all second ones. So do the flows: of the first
frames to the second ones, then back. ``other_frames`` swaps the halves.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.optical_flow.warp import occluded, other_frames, pixel_grid, warp

NUM_SCALES = 4  # the finest four of five, equally weighted; all constants here are from the released code
L1_WEIGHT = 0.15
SSIM_WEIGHT = 0.85

# for colours in 0..1
SSIM_C1 = 0.01**2
SSIM_C2 = 0.03**2

PhotometricForm = Literal["released", "paper"]


def photometric_loss(
    images: Float[Tensor, "n 3 h w"], flows: Sequence[Float[Tensor, "n 2 _ _"]], form: PhotometricForm = "released"
) -> Float[Tensor, ""]:
    """Compare each frame with the other one of its pair, warped onto it.

    images: RGB in 0..1. flows: in pixels of their own grids, the finest first; that one has the images' size.
    form: ``released`` is what the authors' code trains: L1 and SSIM of visible pixels at four scales, averaged over
    both directions. ``paper`` is the text's formula: SSIM of all pixels at full size, summed over both directions.
    """
    if form == "paper":
        return 2 * ssim_distance(images, warp(other_frames(images), flows[0])).mean()
    visible = (~occluded(other_frames(flows[0]))).to(images.dtype)
    return torch.stack([_visible_difference(images, flow, visible) for flow in flows[:NUM_SCALES]]).sum()


def photometric_errors(
    first: Float[Tensor, "b 3 h w"], second: Float[Tensor, "b 3 h w"], flow: Float[Tensor, "b 2 h w"]
) -> Float[Tensor, "b _ _"]:
    """Return the L1 and SSIM error of each pixel but the outermost, at one scale; 0 where the flow leaves the image."""
    warped = warp(second, flow)
    errors = L1_WEIGHT * (first - warped).abs()[..., 1:-1, 1:-1] + SSIM_WEIGHT * ssim_distance(first, warped)
    targets = pixel_grid(flow) + flow
    last = flow.new_tensor([flow.shape[-1] - 1, flow.shape[-2] - 1])[:, None, None]
    return errors.mean(1) * ((targets >= 0) & (targets <= last)).all(1)[:, 1:-1, 1:-1]


def ssim_distance(first: Float[Tensor, "n c h w"], second: Float[Tensor, "n c h w"]) -> Float[Tensor, "n c _ _"]:
    """Return (1 - SSIM) / 2 of the 3x3 window around each pixel but the outermost: 0 for equal, 1 for opposite."""
    moments = (first, second, first * second, first.square() + second.square())
    mean_1, mean_2, mean_product, mean_squares = (_WindowSums.apply(moment) / 9 for moment in moments)
    product = mean_1 * mean_2
    squares = mean_1.square() + mean_2.square()
    likeness = (2 * product + SSIM_C1) * (2 * (mean_product - product) + SSIM_C2)
    likeness = likeness / ((squares + SSIM_C1) * (mean_squares - squares + SSIM_C2))
    return ((1 - likeness) / 2).clamp(0, 1)


class _WindowSums(torch.autograd.Function):
    """Sums over 3x3 windows; ``avg_pool2d`` takes three times as long on a CPU.

    The gradient is a window sum too; autograd would allocate a full-size array for each slice.
    """

    @staticmethod
    def forward(ctx: object, x: Float[Tensor, "n c h w"]) -> Float[Tensor, "n c _ _"]:
        rows = (x[:, :, :-2] + x[:, :, 1:-1]).add_(x[:, :, 2:])
        return (rows[..., :-2] + rows[..., 1:-1]).add_(rows[..., 2:])

    @staticmethod
    def backward(ctx: object, gradient: Float[Tensor, "n c h w"]) -> Float[Tensor, "n c _ _"]:
        return _WindowSums.forward(ctx, F.pad(gradient, (2, 2, 2, 2)))


def _visible_difference(
    images: Float[Tensor, "n 3 H W"], flow: Float[Tensor, "n 2 h w"], visible: Float[Tensor, "n 1 H W"]
) -> Float[Tensor, ""]:
    """Compare at the flow's resolution, counting only pixels that are not occluded in the other frame.

    If no pixel is visible, all count: otherwise flow that leaves the image would minimise the loss.
    """
    size = flow.shape[-2:]
    target = images if images.shape[-2:] == size else F.interpolate(images, size, mode="area")
    visible = F.interpolate(visible, size, mode="nearest").unflatten(0, (2, -1))  # (2, b, 1, h, w)
    visible = visible.where(visible.sum((1, 2, 3, 4), keepdim=True) > 0, 1.0).flatten(0, 1)
    target, warped = target * visible, warp(other_frames(target), flow) * visible
    l1 = _of_each_direction((target - warped).abs())
    ssim = _of_each_direction(ssim_distance(target, warped))
    return ((L1_WEIGHT * l1 + SSIM_WEIGHT * ssim) / _of_each_direction(visible)).mean()


def _of_each_direction(values: Float[Tensor, "n c h w"]) -> Float[Tensor, 2]:
    return values.unflatten(0, (2, -1)).flatten(1).mean(1)
