"""A light segmentation decoder on a frozen DINOv2, cheap enough to train GWM and IMAS on a CPU.

The backbone runs once per training frame, when the sample is prepared, and its tokens are cached with the sample::

    image  -> frozen ViT -> tokens of some blocks -> linear, 3x3 convolutions     1/8 of the input size
    image  -> RGB stem   -> two upsampling steps with skip connections -> logits  1/2 of the input size

That is the decoder ``convolutional``. ``linear`` and ``upsampling`` see the tokens only. The backbone is not stored
with the model, only its name and hash.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Literal, NamedTuple
from weakref import WeakValueDictionary

import torch
from jaxtyping import Float, Num, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError, WeightsError
from model.images import similar_size
from model.networks.frozen_vit import PatchFeatures
from model.precision import computes_bfloat16
from model.types import Segmentation

PATCH_PX = 8
"""Input pixels per patch along each side. The backbone itself sees the frame at its own patch size."""

_GROUPS = 4  # of the group normalisation
_INITIAL_GAIN = 0.05  # of the linear decoder, so that all segments start nearly equal


@dataclass(frozen=True, kw_only=True)
class DinoConfig:
    """Settings of the frozen backbone and its decoder."""

    __pydantic_config__: ClassVar[dict[str, str]] = {"extra": "forbid"}  # else a misspelt key is silently dropped

    features: str = "dinov2-vit-s14"
    """Name, path or URI of any vision transformer's weights; ``gwm weights`` lists the names."""
    features_sha256: str | None = None
    """SHA-256 of that file; recorded when training starts, so that the model always loads the same backbone."""
    channels: int = 384
    """Feature dimension: 384 for a ViT-S, 768 for a ViT-B."""
    blocks: tuple[int, ...] = (6, 12)
    """Transformer blocks whose tokens are decoded, counted from 1."""
    decoder: Literal["convolutional", "linear", "upsampling"] = "convolutional"
    """linear: one layer on the tokens, which cannot see the image and so cannot fit the parallax of a scene.
    upsampling: adds convolutions on the tokens to that layer, which draw outlines within the patches."""
    hidden_channels: int = 48
    """Width of the convolutions at the patch grid; a multiple of 12."""
    dropout: float = 0.1
    """Probability of dropping a whole feature channel in training."""
    num_frames: int = 320
    """Number of evenly spaced training frames. Their tokens are kept in memory, which ``data.cache_mb`` limits."""

    def __post_init__(self) -> None:
        if not self.blocks or min(self.blocks) < 1 or list(self.blocks) != sorted(set(self.blocks)):
            raise InputError(f"blocks={self.blocks}: expected ascending block numbers from 1, such as (6, 12)")
        if self.hidden_channels < 1 or self.hidden_channels % (3 * _GROUPS):
            raise InputError(f"hidden_channels={self.hidden_channels}: expected a multiple of 12, such as 48")
        if not 0 <= self.dropout < 1:
            raise InputError(f"dropout={self.dropout}: expected a probability below 1")
        if min(self.channels, self.num_frames) < 1:
            raise InputError(f"channels={self.channels}, num_frames={self.num_frames}: expected 1 or more")

    def pinned(self, hash_of: Callable[[str], str]) -> DinoConfig:
        """Return these settings with the hash of the backbone."""
        return self if self.features_sha256 else replace(self, features_sha256=hash_of(self.features))


class FrozenTokens(NamedTuple):
    """Describes the tokens of an image: the backbone, and how many patches it spends."""

    config: DinoConfig
    num_patches: int

    @classmethod
    def at(cls, config: DinoConfig, size: tuple[int, int]) -> FrozenTokens:
        """Describe as many tokens as an input of ``size`` has."""
        rows, columns = patch_grid(size)
        return cls(config, rows * columns)

    def input_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the input size with that many patches and an image's aspect ratio."""
        rows, columns = similar_size(height, width, (PATCH_PX, PATCH_PX * self.num_patches), PATCH_PX)
        return max(rows, 2 * PATCH_PX), max(columns, 2 * PATCH_PX)


def patch_grid(size: Sequence[int]) -> tuple[int, int]:
    """Return the rows and columns of patches for an input of ``size`` (rows, columns)."""
    return size[0] // PATCH_PX, size[1] // PATCH_PX


def mask_size(size: Sequence[int]) -> tuple[int, int]:
    """Return the rows and columns of the logits for an input of ``size``."""
    rows, columns = patch_grid(size)
    return 4 * rows, 4 * columns


class DinoSegmenter(nn.Module):
    """RGB images in 0..255 and their tokens to logits of K masks."""

    def __init__(self, config: DinoConfig, num_segments: int) -> None:
        super().__init__()
        self.config = config
        self._backbone = _SharedBackbone()
        if config.decoder != "convolutional":
            self.embed = nn.Linear(len(config.blocks) * config.channels, num_segments)
            self.embed.weight.data *= _INITIAL_GAIN
            self.embed.bias.data *= _INITIAL_GAIN
            if config.decoder == "upsampling":
                self.detail = _Detail(self.embed.in_features, config.hidden_channels, num_segments)
            return
        wide = config.hidden_channels
        narrow = config.hidden_channels // 3
        self.embed = nn.Linear(len(config.blocks) * config.channels, wide)
        self.context = nn.Sequential(nn.GroupNorm(_GROUPS, wide), nn.ReLU(), _block(wide, wide), _block(wide, wide))
        self.stem = nn.ModuleList([_block(3, narrow, stride=2), _block(narrow, 2 * narrow, stride=2)])
        self.reduce = nn.ModuleList([nn.Conv2d(wide, 2 * narrow, 1), nn.Conv2d(2 * narrow, narrow, 1)])
        self.fuse = nn.ModuleList([_block(2 * narrow, 2 * narrow), _block(narrow, narrow)])
        self.head = nn.Conv2d(narrow, num_segments, 1)

    def attach_backbone(self, state: Mapping[str, Tensor]) -> None:
        """Load the backbone from weights with timm's names. Raises WeightsError if it does not match the config."""
        config = self.config
        backbone = PatchFeatures.from_state(state, config.features)
        if backbone.num_channels != config.channels or len(backbone.vit.blocks) < config.blocks[-1]:
            raise WeightsError(
                f"{config.features} has {len(backbone.vit.blocks)} blocks of {backbone.num_channels} channels, "
                f"expected block {config.blocks[-1]} with {config.channels}: "
                "set method.dino.blocks and method.dino.channels, or name other features"
            )
        self._backbone.network = backbone

    def forward(
        self, images: Float[Tensor, "b 3 H W"], tokens: Float[Tensor, "b rows columns c"]
    ) -> tuple[Float[Tensor, "b k h w"], Float[Tensor, "b hidden rows columns"]]:
        """Return the mask logits at ``mask_size``, and the decoder's features at the patch grid."""
        tokens = F.dropout2d(tokens.float().movedim(-1, 1), self.config.dropout, self.training).movedim(1, -1)
        if self.config.decoder != "convolutional":
            logits = F.interpolate(self.embed(tokens).movedim(-1, 1).contiguous(), scale_factor=4, mode="bilinear")
            logits = logits + self.detail(tokens) if self.config.decoder == "upsampling" else logits
            return logits, tokens.movedim(-1, 1)
        hidden = features = self.context(self.embed(tokens).movedim(-1, 1))
        rows, columns = (PATCH_PX * count for count in tokens.shape[1:3])
        fine = self.stem[0](
            resize_input(images, (rows, columns)).contiguous(memory_format=torch.channels_last) / 64 - 2
        )
        for reduce, fuse, skip in zip(self.reduce, self.fuse, (self.stem[1](fine), fine), strict=True):
            hidden = fuse(F.interpolate(reduce(hidden), scale_factor=2, mode="bilinear") + skip)
        return self.head(hidden), features

    def prepare(
        self, image: UInt8[Tensor, "3 H W"], size: tuple[int, int], cached: Float[Tensor, "_ _ _"] | None = None
    ) -> dict[str, Tensor]:
        """Return a training frame's ``image`` at ``size`` and its ``tokens``, which its samples of all gaps share.

        ``cached`` tokens of any grid, unless empty, are resampled instead of running the backbone.
        """
        key = (hashlib.sha1(image.contiguous().numpy().data, usedforsecurity=False).digest(), size)
        tokens = self._backbone.tokens.get(key)
        if cached is not None and cached.numel():
            maps = F.interpolate(cached[None].float().movedim(-1, 1), patch_grid(size), mode="bilinear")
            tokens = maps[0].movedim(0, -1).half()
        elif tokens is None:
            tokens = self._backbone.tokens[key] = self.tokens(image[None], size)[0].cpu()
        return {"image": resize_input(image[None], size)[0].round().to(torch.uint8), "tokens": tokens}

    @torch.no_grad()
    def segment(
        self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int], *, allows_bfloat16: bool = False
    ) -> Segmentation:
        """Return soft segments of images resized to ``size`` (rows, columns)."""
        images = images.to(self.embed.weight.device)
        return self.decode(resize_input(images, size), self.tokens(images, size, allows_bfloat16=allows_bfloat16))

    @torch.no_grad()
    def decode(self, images: Float[Tensor, "b 3 H W"], tokens: Float[Tensor, "b rows columns c"]) -> Segmentation:
        """Like ``segment``, from known tokens. The features of the result are the tokens of the deepest block."""
        logits, _ = self(images, tokens)
        deepest = tokens[..., -self.config.channels :].movedim(-1, 1)
        return Segmentation(probabilities=logits.float().softmax(1), features=deepest.float())

    def tokens(
        self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int], *, allows_bfloat16: bool = False
    ) -> Float[Tensor, "b rows columns c"]:
        """Run the backbone on the decoder's device; the result is in half precision.

        In bfloat16, which needs hardware support, the backbone is three times as fast on a CPU.
        """
        if self._backbone.network is None:
            raise WeightsError(f"the features {self.config.features} are not loaded: call attach_backbone first")
        device = self.embed.weight.device
        backbone = self._backbone.network.to(device)
        in_bfloat16 = allows_bfloat16 and computes_bfloat16(device)
        with torch.autocast(device.type, torch.bfloat16) if in_bfloat16 else nullcontext():
            return backbone.tokens(images.to(device), patch_grid(size), self.config.blocks).half()


def resize_input(images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Float[Tensor, "b 3 h w"]:
    """Resize images bilinearly with antialiasing, so that the source resolution hardly matters."""
    if images.shape[-2:] == size:
        return images.float()
    return F.interpolate(images.float(), size, mode="bilinear", antialias=True)


class _Detail(nn.Module):
    """Corrects the logits of a patch by its neighbours and the mean token, in 4 x 4 cells (a pixel shuffle)."""

    def __init__(self, channels: int, hidden_channels: int, num_segments: int) -> None:
        super().__init__()
        self.own = nn.Linear(channels, hidden_channels)
        self.scene = nn.Linear(channels, hidden_channels)
        self.first = nn.Conv2d(hidden_channels, hidden_channels, 3, padding=1)
        self.second = nn.Conv2d(hidden_channels, 16 * num_segments, 3, padding=1)
        self.second.weight.data *= _INITIAL_GAIN

    def forward(self, tokens: Float[Tensor, "b rows columns c"]) -> Float[Tensor, "b k h w"]:
        hidden = self.own(tokens) + self.scene(tokens.mean((1, 2), keepdim=True))
        return F.pixel_shuffle(self.second(F.gelu(self.first(hidden.movedim(-1, 1)))), 4).contiguous()


class _SharedBackbone:
    """Holds the backbone outside ``parameters()`` and ``state_dict()``; copies of the segmenter share it.

    ``tokens`` finds the tokens of a frame for as long as any sample holds them.
    """

    def __init__(self) -> None:
        self.network: PatchFeatures | None = None
        self.tokens: WeakValueDictionary[tuple[bytes, tuple[int, int]], Tensor] = WeakValueDictionary()

    def __deepcopy__(self, memo: dict[int, Any]) -> _SharedBackbone:
        return self


def _block(in_channels: int, out_channels: int, stride: int = 1) -> nn.Sequential:
    convolution = nn.Conv2d(in_channels, out_channels, 3, stride, padding=1, bias=False)
    return nn.Sequential(convolution, nn.GroupNorm(_GROUPS, out_channels), nn.ReLU(inplace=True))
