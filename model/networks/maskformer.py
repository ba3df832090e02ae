"""The MaskFormer of GWM: backbone, pixel decoder and query decoder around images of any size.

The default is GWM's main model: DINO ViT-B/8, frozen, whose keys feed a head of 15 901 440 parameters (K=4). The head
is that of ``Cheng et al., Per-Pixel Classification is Not All You Need, NeurIPS 2021`` with GWM's changes.

The pixel decoder follows the released "BigPixelDecoder": every convolution but the last has no bias and is followed by
group norm and ReLU, and the norm behind the deepest level is the same module as the four of the mask branch. The query
decoder is DETR's (Carion et al., ECCV 2020) in its post-norm form, without an encoder, as MaskFormer configures it.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError

NUM_GROUPS = 32  # of every group norm (released configuration)
POSITION_TEMPERATURE = 10_000  # DETR's sine encoding
_POSITION_EPSILON = 1e-6  # likewise, where coordinates are normalised

MaskBranch = Literal["released", "clean", "none"]

BackboneName = Literal["dino-vit-b8", "dino-vit-s8", "dinov2-vit-b14", "dinov2-vit-s14", "swin-tiny", "resnet50"]

_DIVISIBLE_BY: dict[BackboneName, int] = {
    "dino-vit-b8": 12,
    "dino-vit-s8": 6,
    "dinov2-vit-b14": 12,
    "dinov2-vit-s14": 6,
    "swin-tiny": 3,
    "resnet50": 64,
}
"""Heads of the first stage, or channels where there are no heads: what ``width_divisor`` must divide."""

CROP_LIMIT = 1.1
"""Logits up to this much larger than the image are cropped about their centre, others resized (released code)."""

BORDER_PX = 4
"""Logits of the clean mask branch lack at most this many rows and columns, since 8x8 patches 4 px apart have no centre
in the outermost 2 px of a side; there the outermost logit is repeated."""


def caffe2_xavier(layer: nn.Conv2d) -> nn.Conv2d:
    """Draw the weights of a convolution from U(-sqrt(3 / fan_in), sqrt(3 / fan_in)), biases 0, as caffe2 does."""
    nn.init.kaiming_uniform_(layer.weight, a=1)
    if layer.bias is not None:
        nn.init.zeros_(layer.bias)
    return layer


class NormedConvolution(nn.Module):
    """Same-padded convolution without bias, followed by group norm."""

    def __init__(self, in_channels: int, out_channels: int, kernel_size: int) -> None:
        super().__init__()
        padding = kernel_size // 2
        self.convolution = caffe2_xavier(nn.Conv2d(in_channels, out_channels, kernel_size, padding=padding, bias=False))
        self.norm = nn.GroupNorm(NUM_GROUPS, out_channels)

    def forward(self, x: Float[Tensor, "b i h w"]) -> Float[Tensor, "b o h w"]:
        """Return normalised features, without an activation."""
        return self.norm(self.convolution(x))


class PixelDecoder(nn.Module):
    """Feature pyramid over the levels of a backbone, and a mask branch on top of its finest level.

    ``in_channels`` are the widths of the backbone's levels, finest first. ``channels`` is a multiple of 32.
    mask_branch:
        released: twice up by nearest neighbour, each time followed by a 1x1 convolution **with padding 1**. That adds a
            ring of zeros at both scales, which is how 31x55 keys of a 128x224 image become 130x226 mask features.
        clean: ours, with the same parameters: bilinear upsampling and no padding of 1x1 convolutions, 124x220.
        none: the released "BasePixelDecoder" of the Swin and ResNet configurations: one 3x3 convolution.
    """

    def __init__(self, *, in_channels: Sequence[int], channels: int, mask_branch: MaskBranch = "released") -> None:
        super().__init__()
        *finer, deepest = in_channels
        self.mask_branch = mask_branch
        self.laterals = nn.ModuleList(NormedConvolution(width, channels, 1) for width in finer)
        self.outputs = nn.ModuleList(NormedConvolution(channels, channels, 3) for _ in finer)
        self.deepest = caffe2_xavier(nn.Conv2d(deepest, channels, 3, padding=1, bias=False))
        self.shared_norm = nn.GroupNorm(NUM_GROUPS, channels)
        # The released code intends caffe2's initialisation for the mask branch too, but a name check skips it, so
        # torch's default stays.
        num_doublings = 0 if mask_branch == "none" else 2
        ring = 1 if mask_branch == "released" else 0
        self.before = nn.ModuleList(
            nn.Conv2d(channels, channels, 3, padding=1, bias=False) for _ in range(num_doublings)
        )
        self.after = nn.ModuleList(
            nn.Conv2d(channels, channels, 1, padding=ring, bias=False) for _ in range(num_doublings)
        )
        self.mask_features = nn.Conv2d(channels, channels, 3, padding=1)
        if mask_branch == "none":
            caffe2_xavier(self.mask_features)

    def forward(self, levels: Sequence[Float[Tensor, "b _ _ _"]]) -> Float[Tensor, "b c h w"]:
        """Return mask features of the backbone's levels, which come finest first."""
        y = F.relu(self.shared_norm(self.deepest(levels[-1])))
        for level, lateral, output in reversed(list(zip(levels[:-1], self.laterals, self.outputs, strict=True))):
            across = lateral(level)
            y = F.relu(output(across + F.interpolate(y, size=across.shape[-2:], mode="nearest")))
        for before, after in zip(self.before, self.after, strict=True):
            y = self._double(F.relu(self.shared_norm(before(y))))
            y = F.relu(self.shared_norm(after(y)))
        return self.mask_features(y)

    def _double(self, y: Float[Tensor, "b c h w"]) -> Float[Tensor, "b c H W"]:
        if self.mask_branch == "clean":
            return F.interpolate(y, scale_factor=2, mode="bilinear", align_corners=False)
        return F.interpolate(y, scale_factor=2, mode="nearest")


def sine_positions(
    height: int, width: int, channels: int, *, device: torch.device | None = None
) -> Float[Tensor, "1 c h w"]:
    """Return DETR's sine encoding of rows (first half of the channels) and columns (second half).

    Coordinates count from 1 and are scaled to (0, 2 pi]. Channels 2i and 2i + 1 of a half with N channels are sine and
    cosine of the coordinate over T ** (2i / N).
    """
    half = channels // 2
    divisor = POSITION_TEMPERATURE ** (2 * (torch.arange(half, device=device) // 2) / half)

    def encode(count: int) -> Float[Tensor, "n half"]:
        counted = torch.arange(1, count + 1, device=device, dtype=torch.float32)
        angles = (counted / (count + _POSITION_EPSILON) * 2 * math.pi)[:, None] / divisor
        return torch.stack([angles[:, 0::2].sin(), angles[:, 1::2].cos()], dim=2).flatten(1)

    rows = encode(height).T[:, :, None].expand(half, height, width)
    columns = encode(width).T[:, None, :].expand(half, height, width)
    return torch.cat([rows, columns])[None]


class QueryDecoderLayer(nn.Module):
    """Self-attention among the queries, cross-attention to the image, feed-forward; each is added and normalised."""

    def __init__(self, *, channels: int, num_heads: int, feedforward_channels: int, dropout: float) -> None:
        super().__init__()
        self.self_attention = nn.MultiheadAttention(channels, num_heads, dropout=dropout, batch_first=True)
        self.cross_attention = nn.MultiheadAttention(channels, num_heads, dropout=dropout, batch_first=True)
        self.feedforward = nn.Sequential(
            nn.Linear(channels, feedforward_channels),
            nn.ReLU(),
            nn.Dropout(dropout),
            nn.Linear(feedforward_channels, channels),
        )
        self.self_norm = nn.LayerNorm(channels)
        self.cross_norm = nn.LayerNorm(channels)
        self.feedforward_norm = nn.LayerNorm(channels)
        self.dropout = nn.Dropout(dropout)

    def forward(
        self,
        content: Float[Tensor, "b k c"],
        queries: Float[Tensor, "b k c"],
        memory: Float[Tensor, "b n c"],
        positions: Float[Tensor, "1 n c"],
    ) -> Float[Tensor, "b k c"]:
        """Return the updated content; query and position embeddings are added to queries and keys, not to values."""
        placed = content + queries
        attended, _ = self.self_attention(placed, placed, content, need_weights=False)
        content = self.self_norm(content + self.dropout(attended))
        attended, _ = self.cross_attention(content + queries, memory + positions, memory, need_weights=False)
        content = self.cross_norm(content + self.dropout(attended))
        return self.feedforward_norm(content + self.dropout(self.feedforward(content)))


class QueryDecoder(nn.Module):
    """Turns the deepest level of a backbone into K kernels and applies them to the mask features.

    ``channels`` is the width of queries and mask features: a multiple of 4 and of ``num_heads``.
    """

    def __init__(
        self,
        *,
        in_channels: int,
        num_segments: int,
        channels: int,
        num_layers: int,
        num_heads: int,
        feedforward_channels: int,
        dropout: float,
    ) -> None:
        super().__init__()
        self.input_projection = caffe2_xavier(nn.Conv2d(in_channels, channels, 1))
        self.queries = nn.Embedding(num_segments, channels)
        self.layers = nn.ModuleList(
            QueryDecoderLayer(
                channels=channels, num_heads=num_heads, feedforward_channels=feedforward_channels, dropout=dropout
            )
            for _ in range(num_layers)
        )
        self.norm = nn.LayerNorm(channels)
        for parameter in self.layers.parameters():
            if parameter.ndim > 1:
                nn.init.xavier_uniform_(parameter)  # DETR; torch's default elsewhere
        self.mask_embedding = nn.Sequential(
            *(nn.Linear(channels, channels), nn.ReLU()),
            *(nn.Linear(channels, channels), nn.ReLU()),
            nn.Linear(channels, channels),
        )

    def forward(
        self, deepest: Float[Tensor, "b i hd wd"], mask_features: Float[Tensor, "b c h w"]
    ) -> Float[Tensor, "b k h w"]:
        """Return mask logits at the resolution of the mask features."""
        return torch.einsum("bkc,bchw->bkhw", self._kernels(deepest), mask_features)

    def _kernels(self, deepest: Float[Tensor, "b i h w"]) -> Float[Tensor, "b k c"]:
        projected = self.input_projection(deepest)
        batch, channels, height, width = projected.shape
        positions = sine_positions(height, width, channels, device=deepest.device).flatten(2).mT  # (1, hw, c)
        memory = projected.flatten(2).mT  # (b, hw, c)
        queries = self.queries.weight.expand(batch, -1, -1)
        content = torch.zeros_like(queries)
        for layer in self.layers:
            content = layer(content, queries, memory, positions)
        return self.mask_embedding(self.norm(content))


@dataclass(frozen=True, kw_only=True)
class MaskFormerConfig:
    """Backbone and sizes of the MaskFormer. Defaults are GWM's released configuration for DINO."""

    __pydantic_config__: ClassVar[dict[str, str]] = {"extra": "forbid"}  # else a nested typo is silently dropped

    backbone: BackboneName = "dino-vit-b8"
    """dino*-vit-*: keys of blocks 6, 8, 10 and 12 at stride 4; swin-tiny, resnet50: four stages of stride 4 to 32."""
    train_backbone: bool = False
    """False keeps it as loaded, as the released code keeps DINO (the paper does not say so)."""
    backbone_weights: str | None = None
    """Name, path or URI of the weights that a training starts from; none: random, or those of the initial model."""
    backbone_sha256: str | None = None
    """SHA-256 of that file, 64 hex digits; needed for a URI."""
    freeze_batch_norm: bool = True
    """Freeze a ResNet's batch norms during training (detectron2's default); set false to train from scratch."""
    mask_branch: MaskBranch = "released"
    """How mask features are upsampled to the image's resolution."""
    width_divisor: int = 1
    """Divides the backbone's widths and heads; more than 1 makes tiny networks that no published weights fit."""
    channels: int = 256
    """Width of pixel and query decoder (released: 256 for pyramid, masks and queries alike)."""
    num_decoder_layers: int = 6
    num_heads: int = 8
    feedforward_channels: int = 2048
    dropout: float = 0.1
    """Dropout of the query decoder."""

    def __post_init__(self) -> None:
        for count in ("num_decoder_layers", "num_heads", "feedforward_channels", "width_divisor"):
            if getattr(self, count) < 1:
                raise InputError(f"{count}={getattr(self, count)}: expected 1 or more")
        if self.channels < NUM_GROUPS or self.channels % NUM_GROUPS or self.channels % self.num_heads:
            raise InputError(
                f"channels={self.channels}: expected a multiple of the {NUM_GROUPS} groups of the norms "
                f"and of num_heads={self.num_heads}"
            )
        if _DIVISIBLE_BY[self.backbone] % self.width_divisor:
            raise InputError(
                f"width_divisor={self.width_divisor}: expected a divisor of {_DIVISIBLE_BY[self.backbone]} "
                f"for {self.backbone}"
            )
        if not 0 <= self.dropout < 1:
            raise InputError(f"dropout={self.dropout}: expected a probability below 1")
        if self.backbone_sha256 is not None and self.backbone_weights is None:
            raise InputError("backbone_sha256 without backbone_weights: expected the weights that it is the hash of")


class Backbone(nn.Module, ABC):
    """The interface of a backbone.

    channels: of the four levels, finest first. size_divisor: rows and columns must be multiples of it.
    """

    channels: tuple[int, ...]
    size_divisor: int

    @abstractmethod
    def forward(self, images: Float[Tensor, "b 3 h w"]) -> list[Float[Tensor, "b _ _ _"]]:
        """Return four feature maps of normalised images, finest first."""

    @abstractmethod
    def load_pretrained(self, state: Mapping[str, Tensor], source: str) -> None:
        """Load published weights under timm's names; raise WeightsError, which names ``source``, if they do not fit."""


class MaskFormer(nn.Module):
    """Images to logits of K masks; the parts are passed in, so that each can be tiny, random or frozen."""

    def __init__(self, *, backbone: Backbone, num_segments: int, config: MaskFormerConfig) -> None:
        super().__init__()
        self.train_backbone = config.train_backbone
        self.backbone = backbone
        if not config.train_backbone:
            self.backbone.requires_grad_(False)
        self.pixel_decoder = PixelDecoder(
            in_channels=backbone.channels, channels=config.channels, mask_branch=config.mask_branch
        )
        self.query_decoder = QueryDecoder(
            in_channels=backbone.channels[-1],
            num_segments=num_segments,
            channels=config.channels,
            num_layers=config.num_decoder_layers,
            num_heads=config.num_heads,
            feedforward_channels=config.feedforward_channels,
            dropout=config.dropout,
        )

    def train(self, mode: bool = True) -> MaskFormer:
        """Set the mode of all but a frozen backbone, which always stays in evaluation mode."""
        super().train(mode)
        self.backbone.train(mode and self.train_backbone)
        return self

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> tuple[Float[Tensor, "b k h w"], Float[Tensor, "b c hf wf"]]:
        """Return mask logits of normalised images, at their size, and the backbone's deepest map.

        Images whose size the backbone does not take are padded on the right and at the bottom with the mean colour.
        The padding is taken off the results; the released code crops about the centre instead, which shifts the masks.
        """
        size = (images.shape[-2], images.shape[-1])
        padded = pad_to_multiple(images, self.backbone.size_divisor)
        padded_size = (padded.shape[-2], padded.shape[-1])
        with nullcontext() if self.train_backbone else torch.no_grad():
            levels = self.backbone(padded)
        logits = self.query_decoder(levels[-1], self.pixel_decoder(levels))
        return (
            fit_to_image(logits, padded_size)[..., : size[0], : size[1]],
            cut_to_image(levels[-1], padded_size, size),
        )


def pad_to_multiple(images: Float[Tensor, "b 3 h w"], divisor: int) -> Float[Tensor, "b 3 H W"]:
    """Pad with zeros on the right and at the bottom until ``divisor`` divides both sides."""
    height, width = images.shape[-2:]
    rows, columns = -height % divisor, -width % divisor
    return F.pad(images, [0, columns, 0, rows]) if rows or columns else images


def fit_to_image(logits: Float[Tensor, "b k h w"], size: tuple[int, int]) -> Float[Tensor, "b k H W"]:
    """Fit logits to an image's size, keeping them aligned with its pixels.

    Slightly larger ones are cropped about their centre and all others resized, as the released code does; those that
    lack no more than a ViT's border have it repeated on both sides.
    """
    height, width = logits.shape[-2:]
    excess = (height - size[0], width - size[1])
    if all(e >= 0 and s + e < CROP_LIMIT * s for e, s in zip(excess, size, strict=True)):
        top, left = excess[0] // 2, excess[1] // 2
        return logits[..., top : top + size[0], left : left + size[1]]
    if all(-BORDER_PX <= e <= 0 for e in excess):
        top, left = -excess[0] // 2, -excess[1] // 2
        return F.pad(logits, [left, -excess[1] - left, top, -excess[0] - top], mode="replicate")
    return F.interpolate(logits, size=size, mode="bilinear", align_corners=False)


def cut_to_image(
    features: Float[Tensor, "b c h w"], padded_size: tuple[int, int], size: tuple[int, int]
) -> Float[Tensor, "b c h w"]:
    """Resample features of a padded image so that their grid covers the image alone."""
    if padded_size == size:
        return features
    rows, columns = size[0] / padded_size[0], size[1] / padded_size[1]
    theta = torch.tensor([[columns, 0, columns - 1], [0, rows, rows - 1]], device=features.device)
    grid = F.affine_grid(theta.expand(len(features), 2, 3), list(features.shape), align_corners=False)
    return F.grid_sample(features.float(), grid, padding_mode="border", align_corners=False)  # no kernel for bf16
