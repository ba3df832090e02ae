"""Motion-semantic alignment: a label-free score of how coherent a mask is in appearance (IMAS; RCF, CVPR 2023).

As in RCF, a mask is scored by its normalised cut. RCF compares DINO keys over the whole image. Here any features may be
used, including colours, so only nearby pixels are compared. The fraction of the image border that the mask covers is
subtracted, because a background is coherent too. This correlates better with J than the plain normalised cut does.
"""

from __future__ import annotations

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.foreground.similarity import normalised_cut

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
    """
    small = (F.interpolate(masks[:, None].float(), GRID, mode="area")[:, 0] >= 0.5).float()
    inside = small.flatten(1)
    border = torch.cat([small[:, 0], small[:, -1], small[:, 1:-1, 0], small[:, 1:-1, -1]], dim=1).mean(1)
    is_a_part = (inside.amax(1) > 0) & (inside.amin(1) < 1)
    return (1 - normalised_cut(inside, affinity) / 2 - border).where(is_a_part, -1.0)
