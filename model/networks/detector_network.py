"""A network that segments a frame against a running plate, and finds the centres and boxes of its objects."""

from __future__ import annotations

from typing import NamedTuple

import torch
from jaxtyping import Float
from torch import Tensor, nn

from model.networks.foreground_network import _BOX_UNIT_PX, _WIDTHS, ForegroundNetwork, _pointwise, _upsampled
from model.networks.instance_network import Instances
from model.networks.small_unet import convolution

NUM_CELL_PLANES = 6
"""Outputs for each cell of ``CELL_PX`` pixels; ``instances_in`` decodes them."""


class Objects(NamedTuple):
    """The fields of ``Foreground``, and the detector's output for each cell."""

    logits: Float[Tensor, "b H W"]
    stale_logits: Float[Tensor, "b h w"]
    distances_px: Float[Tensor, "b 4 h w"]
    cells: Float[Tensor, "b 6 h w"]


class DetectorNetwork(ForegroundNetwork):
    """``ForegroundNetwork`` with a second decoder that predicts centres and boxes, as CenterNet does.

    The decoder sees the whole frame at one scale, so its cost does not depend on the number of objects.
    ``recipes/detector_network.py`` trains both.
    """

    def __init__(self, width: int = 1) -> None:
        super().__init__(width)
        fine, middle, coarse = (width * each for each in _WIDTHS[:3])
        self.detector = nn.ModuleList(
            [convolution(fine, fine), convolution(middle, middle), convolution(coarse, coarse, dilation=2)]
        )
        self.detector_reduce = nn.ModuleList([nn.Conv2d(middle, fine, 1), nn.Conv2d(coarse, middle, 1)])
        self.detector_head = nn.Conv2d(fine, NUM_CELL_PLANES, 1)

    def detect(self, features: Float[Tensor, "b H W c"]) -> Objects:
        """Return the output of ``forward`` together with the detector's."""
        stem, levels = self._decode(features)
        x = levels[-1] + self.detector[-1](levels[-1])
        for level in reversed(range(len(levels) - 1)):
            x = _upsampled(_pointwise(self.detector_reduce[level], x), levels[level]).add_(levels[level])
            x = x + self.detector[level](x)
        return Objects(*self._segment(stem, levels[0]), _pointwise(self.detector_head, x))


def instances_in(cells: Float[Tensor, "6 h w"]) -> Instances:
    """Decode the planes of ``Objects.cells``. They are logits and logarithms, so several passes can be averaged."""
    return Instances(cells[0] - 1, cells[1], _BOX_UNIT_PX * torch.exp(cells[2:].clamp(max=8) / 2))
