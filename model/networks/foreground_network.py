"""The two stages of the real-time model: one finds the foreground, and one tells its objects apart."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, NamedTuple, cast

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.small_unet import convolution, folded

_NUM_EXTENTS = 9
_NUM_POSITIONS = 3
_CAMERA_ZOOM = 1.4

NUM_FEATURES = 15
"""Input planes; ``model.video.plate.RunningPlate.features`` computes them."""
CELL_PX = 4
"""Side of the cells for which the stale plate and the boxes are predicted."""
SIZE_MULTIPLE = 16

_STEM = 16  # channels at 1/2 of the resolution
_WIDTHS = (24, 48, 64, 96)  # at 1/4 to 1/32
_BOX_UNIT_PX = 12.0
_DETECTOR = "detector"  # begins the names of the layers that ``DetectorNetwork`` adds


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


def working_size(height: int, width: int, max_pixels: int, max_enlargement: float = 1.5) -> tuple[int, int]:
    """Return the rows and columns at which these networks see a frame: about ``max_pixels``, in whole tiles."""
    scale = min(max_enlargement, (max_pixels / (height * width)) ** 0.5)
    rows, columns = (max(2, round(side * scale / SIZE_MULTIPLE)) * SIZE_MULTIPLE for side in (height, width))
    return rows, columns


class Foreground(NamedTuple):
    """The output of ``ForegroundNetwork`` for frames of H x W pixels, or h x w cells."""

    logits: Float[Tensor, "b H W"]
    """Whether a pixel belongs to an object that moves, or that has moved and now rests."""
    stale_logits: Float[Tensor, "b h w"]
    """Whether the plate shows an object that has left, which background subtraction calls a ghost."""
    distances_px: Float[Tensor, "b 4 h w"]
    """From a cell's centre to the left, top, right and bottom of its object's box. Only ONNX exports use them."""


class ForegroundNetwork(nn.Module):
    """A U-Net of 400 000 parameters that works mostly at a quarter of the resolution and below.

    It is the part of ``DetectorNetwork`` that predicts the masks, and loads the weights of either.
    ``width`` multiplies the channels of all layers.
    """

    def __init__(self, width: int = 1) -> None:
        super().__init__()
        stem, *widths = (width * each for each in (_STEM, *_WIDTHS))
        first = widths[0]
        self.stem = nn.Sequential(
            nn.Conv2d(NUM_FEATURES, stem, 2, 2, bias=False), nn.BatchNorm2d(stem), nn.ReLU(inplace=True)
        )
        self.down = nn.ModuleList(
            nn.Sequential(convolution(fine, coarse, stride=2), convolution(coarse, coarse))
            for fine, coarse in pairwise((stem, *widths))
        )
        self.context = convolution(widths[-1], widths[-1])
        self.reduce = nn.ModuleList(nn.Conv2d(coarse, fine, 1) for fine, coarse in pairwise(widths))
        self.up = nn.ModuleList(convolution(fine, fine) for fine in widths[:-1])
        self.cell_head = nn.Conv2d(first, 5, 1)
        self.to_stem = nn.Conv2d(first, stem, 1)
        self.pixel_head = nn.Sequential(nn.Conv2d(stem, stem, 1), nn.ReLU(inplace=True), nn.Conv2d(stem, 4, 1))

    def forward(self, features: Float[Tensor, "b H W c"]) -> Foreground:
        """Segment frames whose sides are multiples of ``SIZE_MULTIPLE``. Channels of padding are ignored."""
        stem, levels = self._decode(features)
        return self._segment(stem, levels[0])

    def _decode(self, features: Float[Tensor, "b H W c"]) -> tuple[Tensor, list[Tensor]]:
        """Return the output of the stem, and that of the decoder at the strides 4, 8 and 16."""
        skips = [self._stem(features.permute(0, 3, 1, 2)).contiguous(memory_format=torch.channels_last)]
        for block in self.down:
            skips.append(block(skips[-1]))
        stem, *levels, x = skips
        x = x + self.context(x)
        for level in reversed(range(len(levels))):
            skip = levels[level]
            x = self.up[level](_upsampled(_pointwise(self.reduce[level], x), skip).add_(skip)) + skip
            levels[level] = x
        return stem, levels

    def _segment(self, stem: Float[Tensor, "b c _ _"], x: Float[Tensor, "b d h w"]) -> Foreground:
        fine = _pointwise(self.pixel_head[0], _upsampled(_pointwise(self.to_stem, x), stem).add_(stem)).relu_()
        quads = _pointwise(self.pixel_head[2], fine)
        logits = _pixel_shuffle(quads)
        cells = _pointwise(self.cell_head, x)
        return Foreground(logits, cells[:, 0], _BOX_UNIT_PX * (cells[:, 1:] / 2).clamp(max=4).exp())

    def _stem(self, planes: Float[Tensor, "b c H W"]) -> Float[Tensor, "b d h w"]:
        first = cast(nn.Conv2d, self.stem[0])
        padding = int(planes.shape[1]) - NUM_FEATURES
        weight = F.pad(first.weight, (0, 0, 0, 0, 0, padding)) if padding else first.weight
        return cast(Tensor, self.stem[1:](F.conv2d(planes, weight, first.bias, first.stride)))

    def _load_from_state_dict(self, state_dict: dict[str, Any], prefix: str, *rest: Any, **options: Any) -> None:
        """Skip the weights of a detector's second decoder if this network has none."""
        if not hasattr(self, _DETECTOR):
            state_dict = {name: value for name, value in state_dict.items() if not name.startswith(prefix + _DETECTOR)}
        super()._load_from_state_dict(state_dict, prefix, *rest, **options)

    def folded(self) -> ForegroundNetwork:
        """Return a faster copy for inference, with the batch normalisations folded into the convolutions."""
        return folded(self)


def _pointwise(layer: nn.Module, x: Float[Tensor, "b c h w"]) -> Float[Tensor, "b d h w"]:
    """Apply a 1 x 1 convolution as a matrix product, which is twice as fast on a CPU."""
    if torch.jit.is_tracing():  # type: ignore[attr-defined]  # an exported graph keeps the convolution
        return cast(Tensor, layer(x))
    assert isinstance(layer, nn.Conv2d)
    return F.linear(x.permute(0, 2, 3, 1), layer.weight.flatten(1), layer.bias).permute(0, 3, 1, 2)


def _pixel_shuffle(quads: Float[Tensor, "b 4 h w"]) -> Float[Tensor, "b H W"]:
    """Compute ``F.pixel_shuffle``, which takes three times as long for channels last."""
    batch, _, rows, columns = quads.shape
    return quads.permute(0, 2, 3, 1).reshape(batch, rows, columns, 2, 2).transpose(2, 3).reshape(batch, 2 * rows, -1)


def _upsampled(coarse: Float[Tensor, "b c h w"], fine: Float[Tensor, "b c H W"]) -> Float[Tensor, "b c H W"]:
    return F.interpolate(coarse, fine.shape[-2:], mode="bilinear")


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
