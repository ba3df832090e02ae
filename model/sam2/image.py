"""SAM 2 on one image: the image encoder (Hiera, with its FPN neck), the prompt encoder and the mask decoder.

The layers are functions that look up their weights by name, so inference needs no modules and no copy of the state
dict. All feature maps are channels-last.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.images import IMAGENET_MEAN, IMAGENET_STD


@dataclass(frozen=True)
class NamedLayers:
    """The weights whose names begin with ``prefix``; ``layers / "name"`` selects a submodule."""

    state: Mapping[str, Tensor]
    on_step: Callable[[], None]
    prefix: str = ""

    def __truediv__(self, name: str) -> NamedLayers:
        return NamedLayers(self.state, self.on_step, f"{self.prefix}{name}.")

    def __getitem__(self, name: str) -> Tensor:
        self.on_step()
        return self.state[self.prefix + name].float()

    def has(self, name: str) -> bool:
        """Return whether there is such a layer."""
        return f"{self.prefix}{name}.weight" in self.state

    def linear(self, name: str, x: Float[Tensor, "*n c"]) -> Float[Tensor, "*n d"]:
        """Apply a linear layer, or a convolution of 1x1."""
        return F.linear(x, self[f"{name}.weight"].flatten(1), self[f"{name}.bias"])

    def norm(self, name: str, x: Float[Tensor, "*n c"], eps: float = 1e-5) -> Float[Tensor, "*n c"]:
        """Apply a layer norm."""
        return F.layer_norm(x, x.shape[-1:], self[f"{name}.weight"], self[f"{name}.bias"], eps)

    def conv(self, name: str, x: Float[Tensor, "H W c"], stride: int = 1, padding: int = 0) -> Float[Tensor, "h w d"]:
        """Apply a convolution, which may be depthwise."""
        weight = self[f"{name}.weight"]
        planes = x[None].permute(0, 3, 1, 2)
        groups = x.shape[-1] // weight.shape[1]
        return F.conv2d(planes, weight, self[f"{name}.bias"], stride, padding, groups=groups)[0].permute(1, 2, 0)

    def doubled(self, name: str, x: Float[Tensor, "h w c"]) -> Float[Tensor, "H W d"]:
        """Apply a transposed convolution of 2x2."""
        blocks = (x @ self[f"{name}.weight"].permute(0, 2, 3, 1).flatten(1)).unflatten(2, (2, 2, -1))
        return blocks.transpose(1, 2).flatten(2, 3).flatten(0, 1) + self[f"{name}.bias"]

    def mlp(
        self, name: str, x: Float[Tensor, "*n c"], activation: Callable[[Tensor], Tensor] = F.relu
    ) -> Float[Tensor, "*n d"]:
        """Apply two or three linear layers."""
        x = activation(self.linear(f"{name}.proj_in", x))
        if self.has(f"{name}.layers.0"):
            x = activation(self.linear(f"{name}.layers.0", x))
        return self.linear(f"{name}.proj_out", x)


def attend(
    query: Float[Tensor, "b n c"], key: Float[Tensor, "b m c"], value: Float[Tensor, "b m c"], num_heads: int
) -> Float[Tensor, "b n c"]:
    """Apply multi-head attention."""
    query, key, value = (each.unflatten(2, (num_heads, -1)).transpose(1, 2) for each in (query, key, value))
    return F.scaled_dot_product_attention(query, key, value).transpose(1, 2).flatten(2)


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
    """Return the features of an RGB image whose sides are multiples of 32. Each of four stages halves its size."""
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


_Kind = Literal["outside", "inside", "top left", "bottom right"]
_NUM_HEADS = 8
_NUM_MASKS = 4


class Point(NamedTuple):
    """A point prompt: a positive or negative click, or a box corner. x and y are fractions of width and height."""

    x: float
    y: float
    kind: _Kind


@dataclass(frozen=True)
class Outlines:
    """Four candidate masks: the first answers several points; the others are a subpart, a part and the whole object.

    Attributes:
        logits: Mask logits at a quarter of the image's resolution.
        quality: Predicted IoU of each mask.
        pointers: Object pointer of each mask, for ``Memory``.
        presence: Logit that the object is visible.
    """

    logits: Float[Tensor, "4 h w"]
    quality: Float[Tensor, 4]
    pointers: Float[Tensor, "4 256"]
    presence: float


def decode(
    layers: NamedLayers, features: Features, points: Sequence[Point], before: Float[Tensor, "h w"] | None
) -> Outlines:
    """Return candidate masks for zero or more points. ``before`` holds the logits of the mask that they correct."""
    decoder = layers / "mask_decoder"
    prompts = layers / "prompt_encoder"
    queries = [decoder[f"{name}.weight"] for name in ("obj_score_token", "iou_token", "mask_tokens")]
    image = features.coarse + (prompts["no_mask_embed.weight"] if before is None else _mask(prompts, before))
    rows, columns = ((torch.arange(side, device=image.device) + 0.5) / side for side in image.shape[:2])
    places = _position_encoding(prompts, torch.cartesian_prod(rows, columns).flip(1))
    tokens, cells = _two_way_transformer(
        decoder / "transformer", torch.cat([*queries, _points(prompts, points)]), image.flatten(0, 1), places
    )
    x = decoder.doubled("upscale_conv1", cells.view_as(image)) + features.middle
    x = F.gelu(decoder.doubled("upscale_conv2", F.gelu(decoder.norm("upscale_layer_norm", x, _EPS))) + features.fine)
    masks = tokens[2 : 2 + _NUM_MASKS]
    kernels = torch.stack([decoder.mlp(f"output_hypernetworks_mlps.{n}", mask) for n, mask in enumerate(masks)])
    return Outlines(
        logits=torch.einsum("nc,hwc->nhw", kernels, x),
        quality=decoder.mlp("iou_prediction_head", tokens[1]).sigmoid(),
        pointers=layers.mlp("object_pointer_proj", masks),
        presence=float(decoder.mlp("pred_obj_score_head", tokens[0])),
    )


def _position_encoding(prompts: NamedLayers, coords: Float[Tensor, "n 2"]) -> Float[Tensor, "n 256"]:
    angles = 2 * math.pi * (2 * coords - 1) @ prompts["shared_embedding.positional_embedding"]
    return torch.cat([angles.sin(), angles.cos()], 1)


def _points(prompts: NamedLayers, points: Sequence[Point]) -> Float[Tensor, "n 256"]:
    nothing = prompts["not_a_point_embed.weight"]
    if not points:
        return nothing.repeat(2, 1)
    kinds = prompts["point_embed.weight"][[get_args(_Kind).index(point.kind) for point in points]]
    return torch.cat([_position_encoding(prompts, kinds.new_tensor([point[:2] for point in points])) + kinds, nothing])


def _mask(prompts: NamedLayers, logits: Float[Tensor, "H W"]) -> Float[Tensor, "h w 256"]:
    layers = prompts / "mask_embed"
    x = logits[..., None]
    for number in (1, 2):
        x = F.gelu(layers.norm(f"layer_norm{number}", layers.conv(f"conv{number}", x, 2), _EPS))
    return layers.linear("conv3", x)


def _two_way_transformer(
    layers: NamedLayers, queries: Float[Tensor, "n c"], cells: Float[Tensor, "m c"], places: Float[Tensor, "m c"]
) -> tuple[Float[Tensor, "n c"], Float[Tensor, "m c"]]:
    """Apply the two-way transformer, in which prompt tokens and image patches attend to each other."""
    x = queries
    for number in range(2):
        layer = layers / f"layers.{number}"
        own = layer / "self_attn"
        x = layer.norm(
            "layer_norm1", x + _attend(own, x + queries, x + queries, x) if number else _attend(own, x, x, x)
        )
        placed = cells + places
        x = layer.norm("layer_norm2", x + _attend(layer / "cross_attn_token_to_image", x + queries, placed, cells))
        x = layer.norm("layer_norm3", x + layer.mlp("mlp", x))
        cells = layer.norm("layer_norm4", cells + _attend(layer / "cross_attn_image_to_token", placed, x + queries, x))
    x = x + _attend(layers / "final_attn_token_to_image", x + queries, cells + places, cells)
    return layers.norm("layer_norm_final_attn", x), cells


def _attend(layers: NamedLayers, query: Tensor, key: Tensor, value: Tensor) -> Tensor:
    query = layers.linear("q_proj", query)
    key = layers.linear("k_proj", key)
    value = layers.linear("v_proj", value)
    return layers.linear("o_proj", attend(query[None], key[None], value[None], _NUM_HEADS)[0])
