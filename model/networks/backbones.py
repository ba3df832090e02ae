"""Backbones of the MaskFormer, built from timm's modules and with timm's parameter names.

Importing this module takes seconds, since timm does. Nothing is ever downloaded: weights are random until
``load_pretrained`` sets them.

DINO's transformer gives dense features the way GWM's released code extracts them. Three things differ from
classification: patches overlap (stride 4 instead of 8), position embeddings are interpolated to the finer grid, and
what comes out are the keys of chosen blocks instead of tokens.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import timm  # noqa: F401  (before its submodules, or two threads that import different ones deadlock)
import torch
from jaxtyping import Float
from timm.models.resnet import Bottleneck, ResNet
from timm.models.swin_transformer import SwinTransformer, SwinTransformerBlock
from timm.models.vision_transformer import Block, VisionTransformer
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError, WeightsError
from model.networks.frozen_vit import HEAD_CHANNELS
from model.networks.maskformer import Backbone, MaskFormerConfig
from model.weights import fit_state_dict

STRIDE = 4  # released extractor; patches are 8x8
_PATCH_SIZE = 8
_INTERPOLATION_OFFSET = 0.1  # DINO adds it to the grid's size against rounding; it shifts the embeddings slightly

DINO_HEADS = {"dino-vit-b8": 12, "dino-vit-s8": 6}  # of 64 channels each (DINO)
DINOV2_HEADS = {"dinov2-vit-b14": 12, "dinov2-vit-s14": 6}
NUM_DINO_BLOCKS = 12
KEY_BLOCKS = (6, 8, 10, 12)  # GWM's released configuration, counted from 1; the first counts as the finest level

# Swin-T
SWIN_CHANNELS = 96
SWIN_DEPTHS = (2, 2, 6, 2)
SWIN_HEADS = (3, 6, 12, 24)
SWIN_WINDOW = 7

SWIN_DROP_PATH = 0.3  # GWM's released configuration

RESNET50_BLOCKS = (3, 4, 6, 3)
RESNET_CHANNELS = (64, 128, 256, 512)


class DinoKeys(nn.Module):
    """A DINO ViT that returns the attention keys of its blocks as feature maps.

    ``second_version`` selects DINOv2: 14x14 patches, pretrained at 518x518, with LayerScale.
    """

    def __init__(
        self,
        *,
        channels: int,
        num_blocks: int,
        num_heads: int,
        patch_size: int = _PATCH_SIZE,
        second_version: bool = False,
    ):
        super().__init__()
        self.num_heads = num_heads
        self.padding = 0
        sizes: dict[str, Any] = {"patch_size": patch_size}
        if second_version:
            sizes = {"patch_size": 14, "img_size": 518, "init_values": 1.0}
            self.padding = (14 - _PATCH_SIZE) // 2  # so that patches have the centres of 8x8 ones
        self.vit = VisionTransformer(**sizes, embed_dim=channels, depth=num_blocks, num_heads=num_heads, num_classes=0)

    @classmethod
    def from_state(
        cls, state: Mapping[str, Tensor], *, num_heads: int | None = None, source: str = "DINO weights"
    ) -> DinoKeys:
        """Build the network that a DINO checkpoint's tensors describe, and load them.

        ``num_heads`` defaults to one per 64 channels. Raises WeightsError if the tensors are not a DINO ViT's.
        """
        if "patch_embed.proj.weight" not in state or "pos_embed" not in state:
            raise WeightsError(f"{source}: no patch_embed.proj.weight or pos_embed; expected a DINO ViT checkpoint")
        channels, _, patch_size, _ = state["patch_embed.proj.weight"].shape
        num_blocks = 1 + max(int(name.split(".")[1]) for name in state if name.startswith("blocks."))
        keys = cls(
            channels=channels,
            num_blocks=num_blocks,
            num_heads=num_heads or channels // HEAD_CHANNELS,
            patch_size=patch_size,
        )
        fit_state_dict(keys.vit, dict(state), source)
        return keys.eval()

    def forward(
        self, images: Float[Tensor, "b 3 h w"], blocks: Sequence[int] | None = None
    ) -> dict[int, Float[Tensor, "b c hk wk"]]:
        """Return the keys of ``blocks`` (counted from 1; the last one by default) of normalised images.

        Channel d * num_heads + head holds component d of a head's key, as in the released code: its checkpoints rely
        on that order. The map has 1 + (h - patch) // stride rows.
        """
        wanted = blocks or [len(self.vit.blocks)]
        if min(wanted) < 1 or max(wanted) > len(self.vit.blocks):
            raise InputError(f"blocks={list(wanted)}: expected numbers from 1 to {len(self.vit.blocks)}")
        tokens, grid = self._embed(images)
        keys = {}
        for number, block in enumerate(self.vit.blocks, start=1):
            if number in wanted:
                keys[number] = self._keys(block, tokens, grid)
            if number == max(wanted):
                break
            tokens = block(tokens)
        return keys

    def _embed(self, images: Float[Tensor, "b 3 h w"]) -> tuple[Float[Tensor, "b n c"], tuple[int, int]]:
        projection = self.vit.patch_embed.proj
        patches = F.conv2d(images, projection.weight, projection.bias, stride=STRIDE, padding=self.padding)
        grid = (patches.shape[2], patches.shape[3])
        tokens = patches.flatten(2).mT + self._positions(grid)
        first = self.vit.cls_token + self.vit.pos_embed[:, :1]
        return torch.cat([first.expand(len(images), -1, -1), tokens], dim=1), grid

    def _positions(self, grid: tuple[int, int]) -> Float[Tensor, "1 n c"]:
        embedding = self.vit.pos_embed[:, 1:]
        side = math.isqrt(embedding.shape[1])
        square = embedding.unflatten(1, (side, side)).permute(0, 3, 1, 2)
        scale = [(size + _INTERPOLATION_OFFSET) / side for size in grid]
        resized = F.interpolate(square, scale_factor=scale, mode="bicubic", align_corners=False)
        return resized.flatten(2).mT

    def _keys(self, block: Block, tokens: Float[Tensor, "b n c"], grid: tuple[int, int]) -> Float[Tensor, "b c hk wk"]:
        projected = block.attn.qkv(block.norm1(tokens))[:, 1:]  # without the class token
        keys = projected.unflatten(-1, (3, self.num_heads, -1))[:, :, 1]  # (b, n, heads, d)
        return keys.mT.flatten(2).mT.unflatten(2, grid)


def build_backbone(config: MaskFormerConfig) -> Backbone:
    """Build the backbone that ``config`` names, with random weights."""
    divisor = config.width_divisor
    if config.backbone == "swin-tiny":
        return SwinBackbone(
            channels=SWIN_CHANNELS // divisor, num_heads=tuple(heads // divisor for heads in SWIN_HEADS)
        )
    if config.backbone == "resnet50":
        return ResNetBackbone(
            channels=tuple(width // divisor for width in RESNET_CHANNELS), freeze_batch_norm=config.freeze_batch_norm
        )
    num_heads = {**DINO_HEADS, **DINOV2_HEADS}[config.backbone] // divisor
    return DinoBackbone(num_heads=num_heads, second_version=config.backbone in DINOV2_HEADS)


class DinoBackbone(Backbone):
    """Attention keys of four blocks of a DINO or DINOv2 ViT: four levels of one size, at stride 4."""

    size_divisor = STRIDE  # the released code pads to multiples of 32 whatever the backbone

    def __init__(self, *, num_heads: int, head_channels: int = HEAD_CHANNELS, second_version: bool = False) -> None:
        super().__init__()
        channels = num_heads * head_channels
        self.channels = (channels,) * len(KEY_BLOCKS)
        self.extractor = DinoKeys(
            channels=channels, num_blocks=NUM_DINO_BLOCKS, num_heads=num_heads, second_version=second_version
        )
        last = self.extractor.vit.blocks[-1]
        behind_the_keys = (last.attn.proj, last.ls1, last.norm2, last.mlp, last.ls2, self.extractor.vit.norm)
        for unused in behind_the_keys:
            unused.requires_grad_(False)

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> list[Float[Tensor, "b _ _ _"]]:
        """Return the keys, those of block 6 first; an image of 128x224 gives 31x55."""
        keys = self.extractor(images, KEY_BLOCKS)
        return [keys[block] for block in KEY_BLOCKS]

    def load_pretrained(self, state: Mapping[str, Tensor], source: str) -> None:
        """Load a DINO checkpoint; raise WeightsError if it is another network's."""
        fit_state_dict(self.extractor.vit, _without(state, "head."), source)


class SwinBackbone(Backbone):
    """Swin transformer with a norm behind each of its four stages, whose windows stay 7x7 at any image size."""

    size_divisor = 32

    def __init__(self, *, channels: int, num_heads: tuple[int, ...], depths: tuple[int, ...] = SWIN_DEPTHS) -> None:
        super().__init__()
        self.channels = tuple(channels * 2**stage for stage in range(len(depths)))
        self.swin = SwinTransformer(
            embed_dim=channels,
            depths=depths,
            num_heads=num_heads,
            window_size=SWIN_WINDOW,
            drop_path_rate=SWIN_DROP_PATH,
            num_classes=0,
            strict_img_size=False,
            always_partition=True,  # else a map smaller than the window would need another position bias table
        )
        self.swin.norm = nn.Identity()  # the classifier's norm; the output norms below replace it
        self.output_norms = nn.ModuleList(nn.LayerNorm(width) for width in self.channels)

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> list[Float[Tensor, "b _ _ _"]]:
        """Return the stages' outputs at strides 4, 8, 16 and 32."""
        x = self.swin.patch_embed(images)  # (b, h, w, c), as all that follows
        levels = []
        for stage, norm in zip(self.swin.layers, self.output_norms, strict=True):
            x = stage.downsample(x)
            for block in stage.blocks:
                x = _swin_block(block, x)
            levels.append(norm(x).permute(0, 3, 1, 2))
        return levels

    def load_pretrained(self, state: Mapping[str, Tensor], source: str) -> None:
        """Load a classifier's or MoBY's weights, all but its head; raise WeightsError if they are another network's.

        The output norms, which none of these has, stay as they are.
        """
        fit_state_dict(self.swin, _without(state, "head.", "norm."), source)


def _swin_block(block: SwinTransformerBlock, x: Float[Tensor, "b h w c"]) -> Float[Tensor, "b h w c"]:
    """Run one block, padded to whole windows before they are shifted, as the authors of Swin do.

    timm pads after the shift, which puts the image's top rows in one window with its bottom rows, unmasked.
    """
    height, width = x.shape[1:3]
    rows, columns = block.window_size
    padded = F.pad(block.norm1(x), [0, 0, 0, -width % columns, 0, -height % rows])
    x = x + block.drop_path1(block._attn(padded)[:, :height, :width])
    return x + block.drop_path2(block.mlp(block.norm2(x)))


class ResNetBackbone(Backbone):
    """ResNet-50 whose batch norms are frozen by default."""

    size_divisor = 32

    def __init__(self, *, channels: tuple[int, ...] = RESNET_CHANNELS, freeze_batch_norm: bool = True) -> None:
        super().__init__()
        self.channels = tuple(width * Bottleneck.expansion for width in channels)
        self.freeze_batch_norm = freeze_batch_norm
        # A zero-initialised residual branch would stay zero behind a frozen norm.
        self.resnet = ResNet(
            Bottleneck, RESNET50_BLOCKS, num_classes=0, channels=channels, zero_init_last=not freeze_batch_norm
        )
        if freeze_batch_norm:
            for norm in self._batch_norms():
                norm.requires_grad_(False)

    def train(self, mode: bool = True) -> ResNetBackbone:
        """Set the mode; frozen batch norms always stay in evaluation mode."""
        super().train(mode)
        if self.freeze_batch_norm:
            for norm in self._batch_norms():
                norm.eval()
        return self

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> list[Float[Tensor, "b _ _ _"]]:
        """Return the stages' outputs at strides 4, 8, 16 and 32."""
        resnet = self.resnet
        x = resnet.maxpool(resnet.act1(resnet.bn1(resnet.conv1(images))))
        levels = []
        for stage in (resnet.layer1, resnet.layer2, resnet.layer3, resnet.layer4):
            x = stage(x)
            levels.append(x)
        return levels

    def load_pretrained(self, state: Mapping[str, Tensor], source: str) -> None:
        """Load a classifier's weights, all but its head; raise WeightsError if they are another network's."""
        fit_state_dict(self.resnet, _without(state, "fc."), source)

    def _batch_norms(self) -> list[nn.Module]:
        return [part for part in self.resnet.modules() if isinstance(part, nn.modules.batchnorm._BatchNorm)]


def _without(state: Mapping[str, Tensor], *prefixes: str) -> dict[str, Tensor]:
    return {name: tensor for name, tensor in state.items() if not name.startswith(prefixes)}
