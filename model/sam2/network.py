"""SAM 2 for one image and one object at a time, with the memory that propagates an object from frame to frame."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

import torch
from jaxtyping import Complex, Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.sam2.image import Features, NamedLayers, Outlines, Point, attend, decode, encode

_EPS = 1e-6
_LONGEST_WAVE = 10_000
_OLDEST_POINTER = 15


@dataclass(frozen=True)
class Memory:
    """The memory of an object in one frame: mask-conditioned features at stride 16, and the object pointer."""

    cells: Float[Tensor, "h w 64"]
    pointer: Float[Tensor, 256]


def memorise(
    layers: NamedLayers, coarse: Float[Tensor, "h w 256"], mask: Float[Tensor, "H W"]
) -> Float[Tensor, "h w 64"]:
    """Encode image features and a full-resolution mask in 0..1 as memory features."""
    layers = layers / "memory_encoder"
    x = 20 * mask[..., None] - 10
    for number in range(4):
        layer = layers / f"mask_downsampler.layers.{number}"
        x = F.gelu(layer.norm("layer_norm", layer.conv("conv", x, 2, 1), _EPS))
    x = layers.linear("mask_downsampler.final_conv", x) + layers.linear("feature_projection", coarse)
    for number in range(2):
        layer = layers / f"memory_fuser.layers.{number}"
        mixed = layer.norm("layer_norm", layer.conv("depthwise_conv", x, padding=3), _EPS)
        x = x + layer["scale"] * layer.linear("pointwise_conv2", F.gelu(layer.linear("pointwise_conv1", mixed)))
    return layers.linear("projection", x)


def recall(
    layers: NamedLayers, coarse: Float[Tensor, "h w 256"], given: Sequence[Memory], recent: Sequence[Memory]
) -> Float[Tensor, "h w 256"]:
    """Condition features on memories: ``given`` of prompted frames, ``recent`` of up to six frames, latest first."""
    size = (coarse.shape[0], coarse.shape[1])
    device = coarse.device
    values, keys = _bank(layers, given, recent)
    turns = _rope(*size, device)
    key_turns = turns.repeat(len(given) + len(recent), 1)
    key_turns = F.pad(key_turns, (0, 0, 0, len(keys) - len(key_turns)), value=1)  # pointers have no position
    x = coarse.flatten(0, 1) + 0.1 * _position_encoding(*size, 256, device)
    for number in range(4):
        layer = layers / f"memory_attention.layers.{number}"
        own = layer / "self_attn"
        other = layer / "cross_attn_image"
        normed = layer.norm("layer_norm1", x)
        query, key = (_apply_rope(own.linear(name, normed), turns)[None] for name in ("q_proj", "k_proj"))
        x = x + own.linear("o_proj", attend(query, key, own.linear("v_proj", normed)[None], 1)[0])
        query = _apply_rope(other.linear("q_proj", layer.norm("layer_norm2", x)), turns) / math.sqrt(x.shape[1])
        key = _apply_rope(other.linear("k_proj", keys), key_turns)
        # Weights add up to 1, so values may be mixed before they are widened from 64 channels to 256.
        mixed = torch.cat([(some @ key.T).softmax(1) @ values for some in query.chunk(2)])
        x = x + other.linear("o_proj", other.linear("v_proj", mixed))
        x = x + layer.linear("linear2", layer.linear("linear1", layer.norm("layer_norm3", x)).relu_())
    return layers.norm("memory_attention.layer_norm", x).view_as(coarse)


def _bank(
    layers: NamedLayers, given: Sequence[Memory], recent: Sequence[Memory]
) -> tuple[Float[Tensor, "n 64"], Float[Tensor, "n 64"]]:
    """Return the memory bank's values (patches, then pointers) and keys (values plus position and time encodings)."""
    cells = torch.stack([each.cells for each in (*recent, *given)])
    pointers = torch.stack([each.pointer for each in (*recent, *given)]).unflatten(1, (4, 64))
    slots = layers["memory_temporal_positional_encoding"][[*range(len(recent)), *[-1] * len(given)], 0]
    placed = cells.flatten(1, 2) + _position_encoding(*cells.shape[1:], cells.device) + slots
    # By position in the bank, whereas the authors use the distance in frames.
    ages = torch.arange(1, len(cells) + 1, device=cells.device) / _OLDEST_POINTER
    angles = ages[:, None] * _frequencies(64, cells.device).repeat_interleave(2)
    dates = layers.linear("temporal_positional_encoding_projection_layer", torch.cat([angles.sin(), angles.cos()], 1))
    values = torch.cat([cells.flatten(0, 2), pointers.flatten(0, 1)])
    return values, torch.cat([placed.flatten(0, 1), (pointers + dates[:, None]).flatten(0, 1)])


def _frequencies(count: int, device: torch.device) -> Float[Tensor, " n"]:
    return _LONGEST_WAVE ** (-torch.arange(count, device=device) / count)


@lru_cache(4)
def _position_encoding(height: int, width: int, channels: int, device: torch.device) -> Float[Tensor, "n c"]:
    """Return the sinusoidal position encoding of each patch."""
    coords = torch.cartesian_prod(*(torch.arange(1, side + 1, device=device) / side for side in (height, width)))
    angles = 2 * math.pi * coords[..., None] * _frequencies(channels // 4, device)
    return torch.stack([angles.sin(), angles.cos()], -1).flatten(1)


@lru_cache(2)
def _rope(height: int, width: int, device: torch.device) -> Complex[Tensor, "n 128"]:
    """Return the rotary position embedding of each patch."""
    cells = torch.cartesian_prod(*(torch.arange(side, device=device) for side in (height, width))).flip(1)
    return torch.exp(1j * (cells[..., None] * _frequencies(64, device)).flatten(1))


def _apply_rope(x: Float[Tensor, "n 256"], turns: Complex[Tensor, "n 128"]) -> Float[Tensor, "n 256"]:
    return torch.view_as_real(torch.view_as_complex(x.unflatten(1, (-1, 2))) * turns).flatten(1)


class Sam2:
    """Stateless apart from its weights, so several threads may share it."""

    def __init__(self, state: Mapping[str, Tensor], on_step: Callable[[], None] = lambda: None) -> None:
        """``state`` holds the weights of ``facebook/sam2.1-hiera-tiny`` in any precision; computation is in float32."""
        self._layers = NamedLayers(state, on_step)
        self.device = state["no_memory_embedding"].device

    def pausing(self, wait: Callable[[], None]) -> Sam2:
        """Return a view of the network that calls ``wait`` before each layer, so that urgent work can preempt it."""
        return Sam2(self._layers.state, wait)

    def encode(self, picture: UInt8[Tensor, "H W 3"]) -> Features:
        """Return the features of an RGB image whose sides are multiples of 32. This is the slowest step."""
        return encode(self._layers, picture)

    def outline(
        self, features: Features, points: Sequence[Point], before: Float[Tensor, "h w"] | None = None
    ) -> Outlines:
        """Return candidate masks for point prompts. ``before``: logits of the mask to correct, at stride 4."""
        coarse = features.coarse + self._layers["no_memory_embedding"]
        return decode(self._layers, replace(features, coarse=coarse), points, before)

    def remember(
        self, features: Features, mask: Float[Tensor, "H W"], pointer: Float[Tensor, 256] | None = None
    ) -> Memory:
        """Encode an object's mask in 0..1 as a memory. Pass ``pointer`` if the mask came from ``Outlines``."""
        if pointer is None:
            found = decode(self._layers, features, (), self._layers.conv("mask_downsample", mask[..., None], 4)[..., 0])
            pointer = found.pointers[0]  # a mask prompt is unambiguous, so SAM 2 takes its single-mask token
        return Memory(memorise(self._layers, features.coarse, mask), pointer)

    def find(self, features: Features, given: Sequence[Memory], recent: Sequence[Memory] = ()) -> Outlines:
        """Propagate an object from memories: ``given`` of prompted frames, ``recent`` of up to six, latest first."""
        coarse = recall(self._layers, features.coarse, given, recent)
        return decode(self._layers, replace(features, coarse=coarse), (), None)
