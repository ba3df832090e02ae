"""One translation per soft segment, measured directly between two frames, without a network or dense optical flow.

The peak of the segment's mean correlation gives the translation to about a pixel, and Lucas-Kanade steps refine it.
"""

from __future__ import annotations

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.optical_flow.warp import warp
from model.segments import MIN_MASS, segment_averages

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
    """Return how far each segment of the first grey image has moved in the second, in pixels along columns and rows."""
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
