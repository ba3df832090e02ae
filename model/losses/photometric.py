"""AMD's loss (Liu et al., NeurIPS 2021): the difference between a frame and the other one, warped by the flow.

Both frames of each pair lie in one batch, all first frames before all second ones. So do the flows: of the first
frames to the second ones, then back. ``other_frames`` swaps the halves. ``segment_translations`` finds the flow of soft
segments by the same comparison of two frames.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.optical_flow.warp import occluded, other_frames, pixel_grid, warp
from model.segments import MIN_MASS, segment_averages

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


REACH_PX = (8, 14)
"""The largest displacement that the correlation covers, in rows and columns."""
CELL_PX = 4
"""Side of the cells over which the correlation is averaged."""

_WINDOW_PX = 5  # of the contrast normalisation
_MIN_CONTRAST = 0.01  # in grey values of 0..1; weaker texture is not amplified further
_PEAK_SHARPNESS = 50.0  # inverse temperature of the soft-argmax
_MIN_GRADIENT = 0.02  # per pixel; a flatter pixel has little weight in a Lucas-Kanade step
_DAMPING = 1e-3
_STEPS_PER_LEVEL = 2


def cell_correlation(first: Float[Tensor, "h w"], second: Float[Tensor, "h w"]) -> Float[Tensor, "d rows columns"]:
    """Return the normalised correlation of two grey images in 0..1 for each displacement, averaged over cells.

    The displacements within ``REACH_PX`` are in row-major order. Pixels outside the second image contribute 0.
    """
    here, there = _normalise_contrast(torch.stack([first, second])[:, None])[:, 0]
    rows, columns = REACH_PX
    shifted = F.pad(there, (columns, columns, rows, rows)).unfold(0, here.shape[0], 1).unfold(1, here.shape[1], 1)
    return torch.cat([F.avg_pool2d(row * here, CELL_PX) for row in shifted])


@torch.no_grad()
def segment_translations(
    first: Float[Tensor, "b 1 h w"],
    second: Float[Tensor, "b 1 h w"],
    correlation: Float[Tensor, "b d rows columns"],
    masks: Float[Tensor, "b k h w"],
) -> Float[Tensor, "b k 2"]:
    """Return how far each segment of the first grey image has moved in the second, in pixels along columns and rows.

    No network and no dense optical flow is needed. The peak of the segment's mean correlation gives the translation to
    about a pixel, and Lucas-Kanade steps refine it.
    """
    weights = (_PEAK_SHARPNESS * segment_averages(correlation, F.avg_pool2d(masks, CELL_PX))).softmax(-1)
    rows, columns = (torch.arange(-reach, reach + 1, device=masks.device, dtype=masks.dtype) for reach in REACH_PX)
    translations = weights @ torch.cartesian_prod(rows, columns).flip(1)
    for shrink in (2, 1):
        here, there, segments = (F.avg_pool2d(maps, shrink) for maps in (first, second, masks))
        for _ in range(_STEPS_PER_LEVEL):
            translations = translations + shrink * _lucas_kanade_step(here, there, segments, translations / shrink)
    return translations


def _normalise_contrast(grey: Float[Tensor, "b 1 h w"]) -> Float[Tensor, "b 1 h w"]:
    def local_mean(values: Tensor) -> Tensor:
        return F.avg_pool2d(values, _WINDOW_PX, 1, _WINDOW_PX // 2, count_include_pad=False)

    detail = grey - local_mean(grey)
    return detail / (local_mean(detail.square()) + _MIN_CONTRAST**2).sqrt()


def _lucas_kanade_step(
    first: Float[Tensor, "b 1 h w"],
    second: Float[Tensor, "b 1 h w"],
    masks: Float[Tensor, "b k h w"],
    translations: Float[Tensor, "b k 2"],
) -> Float[Tensor, "b k 2"]:
    """Return the update of each translation by iteratively reweighted least squares, which discounts outliers."""
    flow = translations.flatten(0, 1)[..., None, None].expand(-1, -1, *first.shape[-2:])
    moved = warp(second.repeat_interleave(masks.shape[1], 0), flow).view_as(masks)
    residuals = (moved - first).flatten(2)
    gradients = torch.cat(torch.gradient(first, dim=(3, 2)), 1).flatten(2)  # (b, 2, pixels)
    shares = masks.flatten(2) / masks.sum((2, 3))[..., None].clamp_min(MIN_MASS)
    weights = shares / (gradients.square().sum(1, keepdim=True) + _MIN_GRADIENT**2 + 4 * residuals.square())
    normal = (weights @ (gradients[:, :, None] * gradients[:, None]).flatten(1, 2).mT).unflatten(2, (2, 2))
    damped = normal + _DAMPING * torch.eye(2, device=masks.device)
    update: Tensor = torch.linalg.solve(damped, -(weights * residuals) @ gradients.mT)
    return update
