"""The second stage of the real-time model: a centre-based detector that tells the objects of the foreground apart."""

from __future__ import annotations

from typing import NamedTuple

from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.small_unet import convolution

_BOX_UNIT_PX = 12.0
_NUM_EXTENTS = 9
_NUM_POSITIONS = 3
_CAMERA_ZOOM = 1.4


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

    ``recipes/instance_network.py`` trains it. One that is ``for_cameras`` is fine-tuned on a user's footage: it
    sees the objects enlarged by ``zoom``, and where they stand, from which it learns how large they are there.
    """

    def __init__(self, *, for_cameras: bool = False) -> None:
        super().__init__()
        self.fine = nn.Sequential(convolution(4, 8, stride=2), convolution(8, 24, stride=2))
        self.geometry = nn.Conv2d(_NUM_EXTENTS, 24, 1)
        self.middle = nn.Sequential(convolution(24, 48, stride=2), convolution(48, 48))
        self.coarse = convolution(48, 64, stride=2)
        self.context = nn.Sequential(convolution(64, 64), convolution(64, 64, dilation=2))
        self.reduce = nn.ModuleList([nn.Conv2d(64, 48, 1), nn.Conv2d(48, 24, 1)])
        self.up = nn.ModuleList([convolution(48, 48), convolution(24, 24)])
        self.head = nn.Conv2d(24, 6, 1)
        self.zoom = _CAMERA_ZOOM if for_cameras else 1.0
        self.perspective: nn.Module | None = _perspective(24) if for_cameras else None

    def forward(self, atlas: UInt8[Tensor, "H W 4"], extents: Float[Tensor, "h w c"]) -> Instances:
        """Detect the objects in the arrays of a ``model.video.tracking.atlas.Atlas``."""
        planes = extents[None].permute(0, 3, 1, 2)
        fine = self.fine(atlas[None].permute(0, 3, 1, 2) / 128) + self.geometry(planes[:, :_NUM_EXTENTS])
        if self.perspective is not None:
            fine = fine + self.perspective(2 * planes)
        middle = self.middle(fine)
        x = self.coarse(middle)
        x = x + self.context(x)
        for reduce, up, skip in zip(self.reduce, self.up, (middle, fine), strict=True):
            x = F.interpolate(reduce(x), scale_factor=2.0, mode="bilinear") + skip
            x = x + up(x)
        cells = self.head(x)[0].float()
        return Instances(2 * cells[0] - 1, cells[1], _BOX_UNIT_PX * (cells[2:] / 1.5).clamp(max=4).exp())

    def with_mirror(self, atlas: UInt8[Tensor, "H W 4"], extents: Float[Tensor, "h w c"]) -> Instances:
        """Return the mean of the outputs for an atlas and for its mirror image (test-time augmentation)."""
        own = self(atlas, extents)
        planes = [2, 3, 0, 1, *range(4, extents.shape[2])]  # the extents to the left and to the right change places
        mirrored = self(atlas.flip(1), extents.flip(1)[..., planes])
        centres, quality, distances_px = (each.flip(-1) for each in mirrored)
        return Instances(
            centre_logits=(own.centre_logits + centres) / 2,
            quality_logits=(own.quality_logits + quality) / 2,
            distances_px=(own.distances_px * distances_px[[2, 1, 0, 3]]).sqrt(),
        )


def _perspective(channels: int) -> nn.Module:
    """Return a perceptron on each cell that adds nothing until it is trained."""
    last = nn.Conv2d(32, channels, 1, bias=False)
    nn.init.zeros_(last.weight)
    return nn.Sequential(nn.Conv2d(_NUM_EXTENTS + _NUM_POSITIONS, 32, 1), nn.ReLU(inplace=True), last)
