"""SAM 2's image encoder: the Hiera transformer, whose four stages each halve the resolution, and its FPN neck."""

from __future__ import annotations

from dataclasses import dataclass

import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.images import IMAGENET_MEAN, IMAGENET_STD
from model.sam2.layers import NamedLayers, attend

_WINDOWS = (8, 8, 4, 4, 14, 0, 14, 0, 14, 0, 14, 7)  # side within which each block attends; 0: the whole map
_STAGE_ENDS = (0, 2, 9, 11)
_HEAD_CHANNELS = 96
_AT_ONCE = 900  # patches per step of a block
_EPS = 1e-6


@dataclass(frozen=True)
class Features:
    """Feature maps at strides 4, 8 and 16."""

    fine: Float[Tensor, "_ _ 32"]
    middle: Float[Tensor, "_ _ 64"]
    coarse: Float[Tensor, "_ _ 256"]


def encode(layers: NamedLayers, image: UInt8[Tensor, "H W 3"]) -> Features:
    """Return the features of an RGB image whose sides are multiples of 32."""
    trunk = layers / "vision_encoder.backbone"
    x = image.float()
    x = trunk.conv("patch_embed.projection", (x - x.new_tensor(IMAGENET_MEAN)) / x.new_tensor(IMAGENET_STD), 4, 3)
    x += F.interpolate(trunk["pos_embed"], x.shape[:2], mode="bicubic")[0].permute(1, 2, 0)
    x.unflatten(0, (-1, 8)).add_(trunk["pos_embed_window"][0].permute(1, 2, 0).tile(1, x.shape[1] // 8, 1))
    stages: list[Tensor] = []
    for number, window in enumerate(_WINDOWS):
        x = _block(trunk / f"blocks.{number}", x, window)
        if number in _STAGE_ENDS:
            stages.append(_project(layers, x, len(stages)))
    fine, middle, coarse, coarsest = stages
    return Features(fine, middle, coarse + coarsest.repeat_interleave(2, 0).repeat_interleave(2, 1))


def _project(layers: NamedLayers, x: Float[Tensor, "H W c"], stage: int) -> Float[Tensor, "H W d"]:
    """Project a stage's output for the decoder. Two linear layers are fused to avoid a wide intermediate map."""
    first = f"vision_encoder.neck.convs.{3 - stage}"
    second = f"mask_decoder.conv_s{stage}"
    if not layers.has(second):
        return layers.linear(first, x)
    weight = layers[f"{second}.weight"].flatten(1) @ layers[f"{first}.weight"].flatten(1)
    return F.linear(x, weight, layers.linear(second, layers[f"{first}.bias"]))


def _block(layers: NamedLayers, x: Float[Tensor, "H W c"], window: int) -> Float[Tensor, "h w d"]:
    """Apply a block to a few rows of windows at a time, which takes little memory."""
    if not window:
        return _rows(layers, x, (x.shape[0], x.shape[1]))
    at_once = window * max(1, _AT_ONCE // (window * x.shape[1]))
    return torch.cat([_rows(layers, rows, (window, window)) for rows in x.split(at_once)])


def _rows(layers: NamedLayers, x: Float[Tensor, "H W c"], window: tuple[int, int]) -> Float[Tensor, "h w d"]:
    x = _attended(layers, x, window)
    return x + layers.mlp("mlp", layers.norm("layer_norm2", x, _EPS), torch.ops.aten.gelu_)


def _attended(layers: NamedLayers, x: Float[Tensor, "H W c"], window: tuple[int, int]) -> Float[Tensor, "h w d"]:
    normed = layers.norm("layer_norm1", x, _EPS)
    padded = F.pad(normed, (0, 0, 0, -x.shape[1] % window[1], 0, -x.shape[0] % window[0]))
    windows = padded.unflatten(1, (-1, window[1])).unflatten(0, (-1, window[0])).transpose(1, 2)
    query, key, value = layers.linear("attn.qkv", windows.flatten(0, 1)).chunk(3, -1)
    if layers.has("proj"):  # a stage begins
        x = _max_pool(layers.linear("proj", normed)[None])[0]
        query = _max_pool(query)
    mixed = attend(query.flatten(1, 2), key.flatten(1, 2), value.flatten(1, 2), x.shape[2] // _HEAD_CHANNELS)
    mixed = mixed.reshape(*windows.shape[:2], *query.shape[1:]).transpose(1, 2).flatten(2, 3).flatten(0, 1)
    return x + layers.linear("attn.proj", mixed[: x.shape[0], : x.shape[1]])


def _max_pool(x: Float[Tensor, "b H W c"]) -> Float[Tensor, "b h w c"]:
    rows = torch.maximum(x[:, ::2], x[:, 1::2])
    return torch.maximum(rows[:, :, ::2], rows[:, :, 1::2])
