"""The steps of SAM 2, for one picture and one thing at a time."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from jaxtyping import Float, UInt8
from torch import Tensor

from model.sam2._decoder import Outlines, Point, decode
from model.sam2._encoder import Features, encode
from model.sam2._layers import Layers
from model.sam2._memory import Memory, memorise, recall


class Sam2:
    """Holds nothing but weights, so several threads may use it."""

    def __init__(self, state: Mapping[str, Tensor], on_step: Callable[[], None] = lambda: None) -> None:
        """``state``: of ``facebook/sam2.1-hiera-tiny``, in any precision; it computes in float32."""
        self._layers = Layers(state, on_step)
        self.device = state["no_memory_embedding"].device

    def pausing(self, wait: Callable[[], None]) -> Sam2:
        """Return the same network, which calls ``wait`` before each layer: more urgent work can then go first."""
        return Sam2(self._layers.state, wait)

    def encode(self, picture: UInt8[Tensor, "H W 3"]) -> Features:
        """Return the features of an RGB picture, whose sides are multiples of 32. This takes most of the time."""
        return encode(self._layers, picture)

    def outline(
        self, features: Features, points: Sequence[Point], before: Float[Tensor, "h w"] | None = None
    ) -> Outlines:
        """Return what points may mean. before: logits of a mask that they correct, at a quarter of the size."""
        coarse = features.coarse + self._layers["no_memory_embedding"]
        return decode(self._layers, replace(features, coarse=coarse), points, before)

    def remember(
        self, features: Features, mask: Float[Tensor, "H W"], pointer: Float[Tensor, 256] | None = None
    ) -> Memory:
        """Keep a thing by its mask in 0..1. pointer: of ``Outlines``, where the mask is one of them."""
        if pointer is None:
            found = decode(self._layers, features, (), self._layers.conv("mask_downsample", mask[..., None], 4)[..., 0])
            pointer = found.pointers[1 + found.quality[1:].argmax()]
        return Memory(memorise(self._layers, features.coarse, mask), pointer)

    def find(self, features: Features, given: Sequence[Memory], recent: Sequence[Memory] = ()) -> Outlines:
        """Return where a thing may be that was remembered. given: by a person. recent: up to six, the latest first."""
        coarse = recall(self._layers, features.coarse, given, recent)
        return decode(self._layers, replace(features, coarse=coarse), (), None)
