"""Masks and regions of similar appearance: a score of their alignment, and constraints on pseudo-labels.

::

    dilated_match    pixels that resemble the mask's mean feature (IMAS, Lian et al., 2022)
    cut_out             a nearby mask with a smaller normalised cut (RCF, CVPR 2023, stage 2.2):
                        N(x) = (1-x)'Wx / sum(Wx) + (1-x)'Wx / sum(W(1-x)), W = 1 between similar patches

Features are centred per image, so that any features work; the papers use uncentred DenseCL and DINO features.
"""

from __future__ import annotations

import torch
from jaxtyping import Bool, Float, Shaped
from torch import Tensor
from torch.nn import functional as F

_MAX_GRID = (32, 56)
"""Maximum rows and columns of a cut, since W grows with the square of their product. RCF: 60x107."""

DILATION = 3
"""Kernel size by which a match is dilated. IMAS: 3 on DAVIS2016, 7 on SegTrackv2 and FBMS59."""

_MAX_WIDTH = 0.8
_MAX_HEIGHT = 0.9
"""Fractions of the image's width and height that a match may span (IMAS)."""

# minimum cosine of similar patches, and W between all others (RCF's released code)
ALIKE = 0.2
UNLIKE = 1e-5


# Adam's settings (RCF's released code)
NUM_STEPS = 10
RATE = 0.45
DECAY = 1e-6


def dilated_match(
    masks: Float[Tensor, "n h w"], features: Float[Tensor, "n c hf wf"], dilation: int = DILATION
) -> Float[Tensor, "n h w"]:
    """Return the dilated match of each mask as 0 or 1; all 1 if the match spans most of the image."""
    match, fills = find_match(masks, features)
    wider = F.max_pool2d(match[:, None].float(), dilation, stride=1, padding=dilation // 2)[:, 0]
    return wider.where(~fills[:, None, None], 1.0)


def find_match(
    masks: Shaped[Tensor, "t h w"], features: Float[Tensor, "t c hf wf"]
) -> tuple[Bool[Tensor, "t h w"], Bool[Tensor, " t"]]:
    """Return the pixels with a positive cosine to each mask's mean feature, and if they span most of the image."""
    size = (masks.shape[-2], masks.shape[-1])
    features = F.interpolate(features.float(), size, mode="bilinear", align_corners=False)
    features = F.normalize(features - features.mean((2, 3), keepdim=True), dim=1)
    prototype = (features * masks[:, None]).sum((2, 3))  # only its direction matters
    match = (features * prototype[..., None, None]).sum(1) > 0
    return match, (_span(match.any(1)) > _MAX_WIDTH) | (_span(match.any(2)) > _MAX_HEIGHT)


def _span(touched: Bool[Tensor, "t n"]) -> Float[Tensor, " t"]:
    return touched.float().mean(1)


def cut_out(masks: Float[Tensor, "n h w"], features: Float[Tensor, "n c hf wf"]) -> Float[Tensor, "n hc wc"]:
    """Return soft masks with a smaller normalised cut, by a few Adam steps from the given masks."""
    size = (min(features.shape[-2], _MAX_GRID[0]), min(features.shape[-1], _MAX_GRID[1]))
    features = F.interpolate(features, size, mode="area").flatten(2)
    directions = F.normalize(features - features.mean(2, keepdim=True), dim=1)
    alike = torch.where(directions.mT @ directions > ALIKE, 1.0, UNLIKE)
    cut = F.interpolate(masks[:, None], size, mode="area").flatten(1).detach().requires_grad_()
    optimiser = torch.optim.Adam([cut], lr=RATE, weight_decay=DECAY)
    for _ in range(NUM_STEPS):
        with torch.enable_grad():
            (cut.grad,) = torch.autograd.grad(normalised_cut(cut, alike).sum(), cut)
        optimiser.step()
        cut.data.clamp_(0, 1)
    return cut.detach().unflatten(1, size)


def normalised_cut(masks: Float[Tensor, "n m"], alike: Float[Tensor, "n m m"]) -> Float[Tensor, " n"]:
    """Return N(x) of soft masks x over m patches; ``alike`` is the affinity matrix W."""
    to_mask = (alike @ masks[..., None])[..., 0]
    to_rest = alike.sum(2) - to_mask
    between = ((1 - masks) * to_mask).sum(1)
    return between / to_mask.sum(1).clamp_min(1e-6) + between / to_rest.sum(1).clamp_min(1e-6)


GRID = (32, 56)
"""Rows and columns that masks and features are reduced to."""
NEAR = 0.1
"""Distance, in heights or widths, at which the affinity of equal pixels falls to 1 / e."""


def semantic_affinity(features: Float[Tensor, "t c h w"]) -> Float[Tensor, "t n n"]:
    """Return the affinity of all pairs of grid cells in 0..1: a Gaussian of their feature and spatial distances.

    Feature distances are divided by the standard deviation of the image's features.
    """
    cells = F.interpolate(features.float(), GRID, mode="area").flatten(2).mT
    deviation = (cells - cells.mean(1, keepdim=True)).square().sum(2).mean(1).sqrt().clamp_min(1e-6)
    places = [torch.linspace(-0.5, 0.5, length, device=features.device) for length in GRID]
    position = torch.stack(torch.meshgrid(*places, indexing="ij")).flatten(1).mT
    unlike = torch.cdist(cells, cells) / deviation[:, None, None]
    return torch.exp(-unlike.square() - (torch.cdist(position, position) / NEAR).square())


def semantic_alignment(masks: Bool[Tensor, "t h w"], affinity: Float[Tensor, "t n n"]) -> Float[Tensor, " t"]:
    """Return the alignment of each frame's mask: at most 1, and -1 for an empty or a full mask.

    A grid cell belongs to the mask if at least half of it is covered, so scattered pixels do not count.

    This label-free score tells how coherent a mask is in appearance (IMAS; RCF, CVPR 2023). As in RCF, it rests on the
    normalised cut. RCF compares DINO keys over the whole image. Here any features may be used, including colours, so
    only nearby pixels are compared. The fraction of the image border that the mask covers is subtracted, because a
    background is coherent too. This correlates better with J than the plain normalised cut does.
    """
    small = (F.interpolate(masks[:, None].float(), GRID, mode="area")[:, 0] >= 0.5).float()
    inside = small.flatten(1)
    border = torch.cat([small[:, 0], small[:, -1], small[:, 1:-1, 0], small[:, 1:-1, -1]], dim=1).mean(1)
    is_a_part = (inside.amax(1) > 0) & (inside.amin(1) < 1)
    return (1 - normalised_cut(inside, affinity) / 2 - border).where(is_a_part, -1.0)
