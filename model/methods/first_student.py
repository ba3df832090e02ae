"""The model that the preset ``realtime`` trained before 0.4.0. Stored ones still segment; none can be trained.

It is a small U-Net that sees a frame, a plate of the whole chunk and the differences to neighbouring frames.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

import torch
from jaxtyping import Float, Num, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.methods.realtime import InferenceOnly, StudentConfig
from model.networks.small_unet import SIZE_MULTIPLE, WIDTHS, SmallUNet, convolution
from model.types import Segmentation

_MAX_PIXELS = 192 * 320
_MAX_ENLARGEMENT = 1.5
_NUM_THUMBNAILS = 256
_THUMBNAIL_SIZE = (12, 16)
_NUM_FEATURES = 15
_WIDE_CHANNELS = 96


@dataclass(frozen=True, kw_only=True)
class FirstStudentConfig(StudentConfig):
    """Settings of such a model."""

    name: Literal["first_student"] = "first_student"


class _WideContext(nn.Module):
    """Adds a branch at 1/32 of the resolution, which sees the whole of a large object."""

    def __init__(self, narrow: nn.Module, channels: int) -> None:
        super().__init__()
        self.narrow = narrow
        self.out = nn.Conv2d(_WIDE_CHANNELS, channels, 1)
        self.wide = nn.Sequential(
            convolution(channels, _WIDE_CHANNELS, stride=2), convolution(_WIDE_CHANNELS, _WIDE_CHANNELS)
        )

    def forward(self, x: Float[Tensor, "b c h w"]) -> Float[Tensor, "b c h w"]:
        return self.narrow(x) + F.interpolate(self.out(self.wide(x)), x.shape[-2:])


class _Network(SmallUNet):
    def __init__(self) -> None:
        super().__init__(_NUM_FEATURES)
        self.context = _WideContext(self.context, WIDTHS[-1])

    def forward(self, inputs: Num[Tensor, "b 10 h w"]) -> Float[Tensor, "b h w"]:
        """Return foreground logits for inputs in 0..255 of any size."""
        height, width = inputs.shape[-2:]
        padded = F.pad(inputs.float(), (0, -width % SIZE_MULTIPLE, 0, -height % SIZE_MULTIPLE), mode="replicate")
        frame, plate, spread, changes, support = padded.split([3, 3, 1, 2, 1], 1)
        difference = frame - plate
        magnitude = difference.abs()
        features = [
            frame / 64 - 2,
            plate / 64 - 2,
            difference / (magnitude + 4).sqrt() / 4,
            (magnitude.amax(1, keepdim=True) / (spread + 2)).sqrt() - 1,
            spread.sqrt() / 2 - 1,
            changes.sqrt() / 3 - 0.5,
            torch.zeros_like(support),
            support / 128 - 1,
        ]
        return self.logits(torch.cat(features, 1))[:, :height, :width]


class FirstStudent(InferenceOnly):
    """The network, and thumbnails of its latest training frames, by which it recognises unfamiliar footage."""

    thumbnails: Tensor

    def __init__(self, config: FirstStudentConfig) -> None:
        super().__init__(config)
        self.max_pixels = config.max_pixels or _MAX_PIXELS
        self.network = _Network()
        self.register_buffer("thumbnails", torch.zeros(_NUM_THUMBNAILS, 3, *_THUMBNAIL_SIZE, dtype=torch.uint8))

    def working_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the rows and columns at which the network sees a frame; their product is at most ``max_pixels``."""
        scale = min(_MAX_ENLARGEMENT, (self.max_pixels / (height * width)) ** 0.5)
        rows = min(self.max_pixels, max(1, int(height * scale)))
        return rows, max(1, min(int(width * scale), self.max_pixels // rows))

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment single images by appearance alone: each is its own plate, and nothing changes."""
        small = F.interpolate(images.float(), self.working_size(*images.shape[-2:]), mode="area").round()
        objects = self.network(F.pad(torch.cat([small, small], 1), (0, 0, 0, 0, 0, 4))).sigmoid()
        return Segmentation(probabilities=torch.stack([1 - objects, objects], 1))

    def familiarity(self, images: UInt8[Tensor, "b 3 h w"]) -> Float[Tensor, " b"]:
        """Return each image's highest correlation, -1 to 1, with a training frame; 1 is the same view."""
        thumbnails = F.adaptive_avg_pool2d(images[..., ::2, ::2].float(), _THUMBNAIL_SIZE).round().byte()
        return (_layout(thumbnails) @ _layout(self.thumbnails.cpu()).T).amax(1)


def _layout(thumbnails: UInt8[Tensor, "b 3 h w"]) -> Float[Tensor, "b d"]:
    """Return unit vectors of the compressed image gradients, which hardly depend on exposure and on single objects."""
    gradients = torch.cat([thumbnails.float().diff(dim=axis).flatten(1) for axis in (2, 3)], 1)
    return F.normalize(gradients.sign() * gradients.abs().sqrt())
