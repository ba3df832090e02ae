"""The network that segments a frame against a background model."""

from __future__ import annotations

from itertools import pairwise

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

SIZE_MULTIPLE = 16
WIDTHS = (24, 32, 48, 64)  # at 1/2 to 1/16 of the resolution
_NUM_FEATURES = 15


def convolution(channels: int, out_channels: int, kernel: int = 3, stride: int = 1, dilation: int = 1) -> nn.Module:
    """Return a convolution with batch normalisation and ReLU."""
    layer = nn.Conv2d(channels, out_channels, kernel, stride, dilation * (kernel // 2), dilation, bias=False)
    return nn.Sequential(layer, nn.BatchNorm2d(out_channels), nn.ReLU(inplace=True))


class ChangeNetwork(nn.Module):
    """A U-Net of about 200 000 parameters that fuses background subtraction, frame differences and a prior mask.

    It is trained on synthetic scenes (``tasks/recipes/change_network.py``), from which it learns to ignore shadows,
    reflections, foliage, water, precipitation and noise. ``model.video.background.network_input`` builds its input.
    """

    def __init__(self) -> None:
        super().__init__()
        first, last = WIDTHS[0], WIDTHS[-1]
        self.stem = nn.Sequential(convolution(4 * _NUM_FEATURES, first, 1), convolution(first, first))
        self.down = nn.ModuleList(
            nn.Sequential(convolution(fine, coarse, stride=2), convolution(coarse, coarse))
            for fine, coarse in pairwise(WIDTHS)
        )
        self.context = convolution(last, last, dilation=2)
        self.reduce = nn.ModuleList(nn.Conv2d(coarse, fine, 1) for fine, coarse in pairwise(WIDTHS))
        self.up = nn.ModuleList(convolution(fine, fine) for fine in WIDTHS[:-1])
        self.head = nn.Conv2d(first, 4, 1)

    def forward(self, inputs: UInt8[Tensor, "b 11 h w"]) -> Float[Tensor, "b h w"]:
        """Return foreground logits for inputs of any size."""
        height, width = inputs.shape[-2:]
        padded = F.pad(inputs.float(), (0, -width % SIZE_MULTIPLE, 0, -height % SIZE_MULTIPLE), mode="replicate")
        x = F.pixel_unshuffle(_features(padded), 2).contiguous(memory_format=torch.channels_last)
        skips = [self.stem(x)]
        for block in self.down:
            skips.append(block(skips[-1]))
        x = skips.pop()
        x = x + self.context(x)
        for level in reversed(range(len(skips))):
            x = self.up[level](skips[level] + F.interpolate(self.reduce[level](x), scale_factor=2.0))
        return F.pixel_shuffle(self.head(x), 2)[:, 0, :height, :width]


def _features(inputs: Float[Tensor, "b 11 h w"]) -> Float[Tensor, "b 15 h w"]:
    """Compress the differences with a square root, so that faint and strong ones both stay in range."""
    frame, plate, spread, changes, prior, support = inputs.split([3, 3, 1, 2, 1, 1], 1)
    difference = frame - plate
    magnitude = difference.abs()
    parts = [
        frame / 64 - 2,
        plate / 64 - 2,
        difference / (magnitude + 4).sqrt() / 4,
        (magnitude.amax(1, keepdim=True) / (spread + 2)).sqrt() - 1,
        spread.sqrt() / 2 - 1,
        changes.sqrt() / 3 - 0.5,
        prior / 128,
        support / 128 - 1,
    ]
    return torch.cat(parts, 1)
