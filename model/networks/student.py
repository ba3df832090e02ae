"""The network of a legacy student (``model/methods/_former.py``)."""

from __future__ import annotations

import torch
from jaxtyping import Float, Num, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.change_network import ChangeNetwork
from model.networks.small_unet import WIDTHS, convolution

FRAME = slice(0, 3)
PLATE = slice(3, 6)
SPREAD = slice(6, 7)
CHANGES = slice(7, 9)
SUPPORT = slice(9, 10)
"""The channels of the input; ``model.video.scene_context`` builds it."""
NUM_CHANNELS = 10

_WIDE_CHANNELS = 96


class _WideContext(nn.Module):
    """Adds a branch at 1/32 of the resolution, which sees the whole of a large object. It starts as a no-op."""

    def __init__(self, narrow: nn.Module, channels: int) -> None:
        super().__init__()
        self.narrow = narrow
        self.out = nn.Conv2d(_WIDE_CHANNELS, channels, 1)
        self.wide = nn.Sequential(
            convolution(channels, _WIDE_CHANNELS, stride=2), convolution(_WIDE_CHANNELS, _WIDE_CHANNELS)
        )
        for parameter in self.out.parameters():
            nn.init.zeros_(parameter)

    def forward(self, x: Float[Tensor, "b c h w"]) -> Float[Tensor, "b c h w"]:
        return self.narrow(x) + F.interpolate(self.out(self.wide(x)), x.shape[-2:])


class StudentNetwork(ChangeNetwork):
    """``ChangeNetwork`` without a prior mask and with a larger receptive field."""

    def __init__(self) -> None:
        super().__init__()
        self.context = _WideContext(self.context, WIDTHS[-1])

    def forward(self, inputs: Num[Tensor, "b 10 h w"]) -> Float[Tensor, "b h w"]:
        """Return foreground logits for inputs in 0..255 of any size."""
        support = inputs[:, SUPPORT]
        return super().forward(torch.cat([inputs[:, : SUPPORT.start], torch.zeros_like(support), support], 1))


def without_context(images: UInt8[Tensor, "b 3 h w"]) -> UInt8[Tensor, "b 10 h w"]:
    """Return the input for single images: each is its own plate, and nothing changes."""
    return torch.cat([images, images, images.new_zeros(len(images), NUM_CHANNELS - PLATE.stop, *images.shape[2:])], 1)
