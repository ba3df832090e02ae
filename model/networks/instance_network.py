"""The second stage of the real-time model: a centre-based detector that tells the objects of the foreground apart."""

from __future__ import annotations

from typing import NamedTuple

from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.small_unet import convolution

_BOX_UNIT_PX = 12.0


class Instances(NamedTuple):
    """The output of ``InstanceNetwork`` for each cell of 4 x 4 pixels."""

    centre_logits: Float[Tensor, "h w"]
    """Peaks at the centre of each object's visible part, as in CenterNet (Zhou et al., 2019)."""
    quality_logits: Float[Tensor, "h w"]
    """The expected IoU of the cell's box with the true one. It is low on shadows, reflections and ghosts."""
    distances_px: Float[Tensor, "4 h w"]
    """To the left, top, right and bottom of the box of the cell's object, hidden parts included."""


class InstanceNetwork(nn.Module):
    """A small U-Net. It sees only foreground pixels, so it depends neither on the scene nor on the source of the mask.

    ``tasks/recipes/instance_network.py`` trains it.
    """

    def __init__(self) -> None:
        super().__init__()
        self.fine = nn.Sequential(convolution(4, 8, stride=2), convolution(8, 24, stride=2))
        self.geometry = nn.Conv2d(9, 24, 1)
        self.middle = nn.Sequential(convolution(24, 48, stride=2), convolution(48, 48))
        self.coarse = convolution(48, 64, stride=2)
        self.context = nn.Sequential(convolution(64, 64), convolution(64, 64, dilation=2))
        self.reduce = nn.ModuleList([nn.Conv2d(64, 48, 1), nn.Conv2d(48, 24, 1)])
        self.up = nn.ModuleList([convolution(48, 48), convolution(24, 24)])
        self.head = nn.Conv2d(24, 6, 1)

    def forward(self, atlas: UInt8[Tensor, "H W 4"], extents: Float[Tensor, "h w 9"]) -> Instances:
        """Detect the objects in the arrays of a ``model.video.tracking.atlas.Atlas``."""
        fine = self.fine(atlas[None].permute(0, 3, 1, 2) / 128) + self.geometry(extents[None].permute(0, 3, 1, 2))
        middle = self.middle(fine)
        x = self.coarse(middle)
        x = x + self.context(x)
        for reduce, up, skip in zip(self.reduce, self.up, (middle, fine), strict=True):
            x = F.interpolate(reduce(x), scale_factor=2.0, mode="bilinear") + skip
            x = x + up(x)
        cells = self.head(x)[0].float()
        return Instances(2 * cells[0] - 1, cells[1], _BOX_UNIT_PX * (cells[2:] / 1.5).clamp(max=4).exp())
