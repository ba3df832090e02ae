"""What a click means: a small network tells which pixels a person wants to change who points at one of them.

It sees a window of the frame: the picture, what may change, the place of the click, how much every pixel looks like
that place by self-supervised features, and what could move. It learned from masks that ``gwm segment`` made, parts of
which were marked wrongly on purpose (``tasks/recipes``), so no label was needed.
"""

from __future__ import annotations

from functools import cache

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.networks.unet import BlockUNet
from model.weights import load_state_dict
from tasks.review.pixels import SIZE
from tasks.weights import CLICK_NETWORK

_CHANNELS, _WIDTH = 8, 12
_SPREAD = 10.0  # pixels of the spot that marks a click
_GREY, _CONTRAST = 118.0, 60.0


def build_network() -> BlockUNet:
    """Return the network with random weights."""
    return BlockUNet(base_channels=_WIDTH, in_channels=_CHANNELS)


@cache
def load_network() -> BlockUNet:
    """Return the network that comes with the package."""
    network = build_network()
    network.load_state_dict({name: value.float() for name, value in load_state_dict(CLICK_NETWORK).items()})
    return network.eval()


def inputs_of(
    picture: Float[Tensor, "3 h w"],
    may_change: Bool[Tensor, "h w"],
    point: tuple[float, float],
    features: Float[Tensor, "c r k"] | None,
    could_move: Float[Tensor, "r k"] | None,
    *,
    adds: bool,
) -> Float[Tensor, "8 h w"]:
    """Return what the network sees of a window of ``SIZE``.

    picture: RGB in 0..255. point: column and row of the click. features, could_move: of the window's patches; None
    where they can not be had. adds: the click marks something, and does not take a mark away.
    """
    column, row = point
    rows, columns = torch.arange(SIZE[0])[:, None], torch.arange(SIZE[1])[None]
    spot = torch.exp(-((rows - row).square() + (columns - column).square()) / (2 * _SPREAD**2))
    alike = could = torch.zeros(SIZE)
    if features is not None and could_move is not None:
        alike, could = _enlarged(_alike(features, point)), _enlarged(could_move) - 0.5
    side = torch.full(SIZE, 1.0 if adds else -1.0)
    return torch.cat([(picture - _GREY) / _CONTRAST, torch.stack([may_change.float(), spot, alike, could, side])])


def _alike(features: Float[Tensor, "c r k"], point: tuple[float, float]) -> Float[Tensor, "r k"]:
    """Return the cosine of each patch's features and those at the point, without what all have in common."""
    own = F.normalize(features - features.mean((1, 2), keepdim=True), dim=0)
    place = torch.tensor([(side + 0.5) / size * 2 - 1 for side, size in zip(point, SIZE[::-1], strict=True)])
    there = F.grid_sample(own[None], place.view(1, 1, 1, 2).float(), padding_mode="border", align_corners=False)
    return torch.einsum("crk,c->rk", own, F.normalize(there[0, :, 0, 0], dim=0))


def _enlarged(small: Float[Tensor, "r k"]) -> Float[Tensor, "h w"]:
    return F.interpolate(small[None, None].float(), SIZE, mode="bilinear", align_corners=False)[0, 0]
