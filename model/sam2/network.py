"""The SAM 2 interface, for one image and one object at a time."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from jaxtyping import Float, UInt8
from torch import Tensor

from model.sam2.image import Features, NamedLayers, Outlines, Point, decode, encode
from model.sam2.memory import Memory, memorise, recall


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
