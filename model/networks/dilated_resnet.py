"""The network that AMD and IMAS segment images with: a ResNet-50 at an eighth of the resolution, and a dilated head.

Importing this takes seconds, since timm does.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, repeat

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.images import Normalisation
from model.networks.backbones import RESNET_CHANNELS, ResNetBackbone
from model.types import Segmentation

# released code of AMD and RCF
HEAD_CHANNELS = 256
HEAD_DILATION = 6
HEAD_DROPOUT = 0.1

Dilations = tuple[tuple[int, int], tuple[int, int]]
"""Dilations of stages 3 and 4: for the first block's 3x3 convolution, and for those of the later blocks."""


class DilatedSegmenter(nn.Module):
    """RGB images in 0..255 to logits of K masks.

    merge_features: let the head see stage 1 beside stage 4, at a quarter of the resolution instead of an eighth (IMAS).
    width_divisor: divides all widths; published weights fit 1.
    """

    def __init__(self, *, num_segments: int, dilations: Dilations, merge_features: bool, width_divisor: int) -> None:
        super().__init__()
        self._normalise = Normalisation()
        self.merge_features = merge_features
        self.backbone = dilated_resnet50(dilations, width_divisor)
        first, *_, last = self.backbone.channels
        self.head = DilatedHead(first + last if merge_features else last, num_segments, width_divisor)

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> tuple[Float[Tensor, "b k hm wm"], Float[Tensor, "b c _ _"]]:
        """Return mask logits at a quarter or an eighth of the resolution, and stage 4's features."""
        first, *_, last = self.backbone(self._normalise(images))
        if not self.merge_features:
            return self.head(last), last
        return self.head(torch.cat([first, _enlarge(last, first.shape[-2:])], dim=1)), last

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Return soft segments of images resized to ``size`` (rows, columns)."""
        logits, features = self(F.interpolate(images.float(), size, mode="bilinear"))
        return Segmentation(probabilities=logits.float().softmax(1), features=features.float())


class DilatedHead(nn.Sequential):
    """Two dilated 3x3 convolutions with batch norm and ReLU, dropout of whole channels, and a 1x1 convolution."""

    def __init__(self, in_channels: int, out_channels: int, width_divisor: int = 1) -> None:
        channels = HEAD_CHANNELS // width_divisor
        super().__init__(
            _dilated_convolution(in_channels, channels),
            _dilated_convolution(channels, channels),
            nn.Dropout2d(HEAD_DROPOUT),
            nn.Conv2d(channels, out_channels, 1),
        )


def dilated_resnet50(dilations: Dilations, width_divisor: int = 1) -> ResNetBackbone:
    """Build a trainable ResNet-50 (batch norms too) with dilated last two stages: strides 4, 8, 8 and 8."""
    backbone = ResNetBackbone(
        channels=tuple(width // width_divisor for width in RESNET_CHANNELS), freeze_batch_norm=False
    )
    for stage, (first, others) in zip((backbone.resnet.layer3, backbone.resnet.layer4), dilations, strict=True):
        stage[0].downsample[0].stride = stage[0].conv2.stride = (1, 1)
        for block, dilation in zip(stage, chain([first], repeat(others)), strict=False):
            block.conv2.dilation = block.conv2.padding = (dilation, dilation)
    return backbone


def _enlarge(maps: Float[Tensor, "b c h w"], size: Sequence[int]) -> Float[Tensor, "b c H W"]:
    """Resize bilinearly by matrix products: on a CPU the gradient of ``F.interpolate`` takes eight times as long."""
    rows, columns = (
        F.interpolate(torch.eye(before, device=maps.device)[None], after, mode="linear", align_corners=False)[0].T
        for before, after in zip(maps.shape[-2:], size, strict=True)
    )
    wider = columns @ maps.permute(0, 2, 3, 1)  # (b, h, W, c), as channels_last lies in memory
    return (rows @ wider.flatten(2)).unflatten(2, wider.shape[2:]).permute(0, 3, 1, 2)


def _dilated_convolution(in_channels: int, out_channels: int) -> nn.Sequential:
    convolution = nn.Conv2d(in_channels, out_channels, 3, padding=HEAD_DILATION, dilation=HEAD_DILATION, bias=False)
    nn.init.kaiming_normal_(convolution.weight, mode="fan_out", nonlinearity="relu")
    return nn.Sequential(convolution, nn.BatchNorm2d(out_channels), nn.ReLU(inplace=True))
