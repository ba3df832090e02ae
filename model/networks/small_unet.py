"""The U-Net of the mask refiner, and the layers that the other small networks share."""

from __future__ import annotations

from collections.abc import Sequence
from copy import deepcopy
from itertools import pairwise
from typing import TypeVar

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F
from torch.nn.utils.fusion import fuse_conv_bn_eval

_Network = TypeVar("_Network", bound=nn.Module)

SIZE_MULTIPLE = 16
WIDTHS = (24, 32, 48, 64)  # at 1/2 to 1/16 of the resolution


def convolution(channels: int, out_channels: int, kernel: int = 3, stride: int = 1, dilation: int = 1) -> nn.Module:
    """Return a convolution with batch normalisation and ReLU."""
    layer = nn.Conv2d(channels, out_channels, kernel, stride, dilation * (kernel // 2), dilation, bias=False)
    return nn.Sequential(layer, nn.BatchNorm2d(out_channels), nn.ReLU(inplace=True))


def folded(network: _Network) -> _Network:
    """Return a faster copy for inference, with the batch normalisations folded into the convolutions."""
    network = deepcopy(network).eval().requires_grad_(False)
    for block in network.modules():
        if isinstance(block, nn.Sequential) and isinstance(block[1], nn.BatchNorm2d):
            block[0] = fuse_conv_bn_eval(block[0], block[1])  # type: ignore[type-var]
            del block[1]
    return network.to(memory_format=torch.channels_last)


class SmallUNet(nn.Module):
    """Pixel shuffling gives a full-resolution output at the cost of half the resolution."""

    def __init__(self, num_features: int, widths: Sequence[int] = WIDTHS) -> None:
        super().__init__()
        first = widths[0]
        last = widths[-1]
        self.unshuffle: nn.Module = nn.PixelUnshuffle(2)
        self.stem = nn.Sequential(convolution(4 * num_features, first, 1), convolution(first, first))
        self.down = nn.ModuleList(
            nn.Sequential(convolution(fine, coarse, stride=2), convolution(coarse, coarse))
            for fine, coarse in pairwise(widths)
        )
        self.context = convolution(last, last, dilation=2)
        self.reduce = nn.ModuleList(nn.Conv2d(coarse, fine, 1) for fine, coarse in pairwise(widths))
        self.up = nn.ModuleList(convolution(fine, fine) for fine in widths[:-1])
        self.head = nn.Conv2d(first, 4, 1)

    def logits(self, features: Float[Tensor, "b c h w"]) -> Float[Tensor, "b h w"]:
        """Return one logit per pixel. The sides are multiples of ``SIZE_MULTIPLE``."""
        skips = [self.stem(self.unshuffle(features).contiguous(memory_format=torch.channels_last))]
        for block in self.down:
            skips.append(block(skips[-1]))
        x = skips.pop()
        x = x + self.context(x)
        for level in reversed(range(len(skips))):
            x = self.up[level](skips[level] + F.interpolate(self.reduce[level](x), scale_factor=2.0))
        return F.pixel_shuffle(self.head(x), 2)[:, 0]
