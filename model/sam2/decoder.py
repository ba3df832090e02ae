"""SAM 2's prompt encoder and mask decoder."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.sam2.encoder import Features
from model.sam2.layers import NamedLayers, attend

_Kind = Literal["outside", "inside", "top left", "bottom right"]
_NUM_HEADS = 8
_NUM_MASKS = 4
_EPS = 1e-6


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
