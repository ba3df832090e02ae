"""Runs a head on a frozen DINOv2. With a cache, all heads share the tokens of an image."""

from __future__ import annotations

from typing import cast

from jaxtyping import Float, UInt8
from torch import Tensor

from model.methods.base import AnySizeSegmenter, Method
from model.networks.dino_segmenter import DinoSegmenter, resize_input
from model.precision import computes_bfloat16
from model.types import Segmentation
from model.video.cache import MeasurementCache, cached


def segment_at(
    model: Method,
    images: UInt8[Tensor, "b 3 H W"],
    size: tuple[int, int],
    cache: MeasurementCache | None,
    *,
    allows_bfloat16: bool = False,
) -> Segmentation:
    """Return ``model.segment_at(images, size)``."""
    network = getattr(model, "network", None)
    if not isinstance(network, DinoSegmenter):
        return cast(AnySizeSegmenter, model).segment_at(images, size)
    tokens = _tokens(network, images, size, cache, allows_bfloat16)
    return network.decode(resize_input(images.to(tokens.device), size), tokens)


def segment_with_both(
    first: Method,
    second: Method | None,
    images: UInt8[Tensor, "b 3 H W"],
    size: tuple[int, int],
    cache: MeasurementCache | None,
) -> list[Segmentation]:
    """Like ``segment_at``, followed by the result of ``second`` if that reads the same tokens."""
    one, other = (getattr(each, "network", None) for each in (first, second))
    if not (isinstance(one, DinoSegmenter) and isinstance(other, DinoSegmenter) and _source(one) == _source(other)):
        return [segment_at(first, images, size, cache)]
    tokens = _tokens(one, images, size, cache)
    return [each.decode(resize_input(images.to(tokens.device), size), tokens) for each in (one, other)]


def _tokens(
    network: DinoSegmenter,
    images: UInt8[Tensor, "b 3 H W"],
    size: tuple[int, int],
    cache: MeasurementCache | None,
    allows_bfloat16: bool = False,
) -> Float[Tensor, "b rows columns c"]:
    device = network.embed.weight.device
    in_bfloat16 = allows_bfloat16 and computes_bfloat16(device)

    def run_backbone() -> Tensor:
        return network.tokens(images, size, allows_bfloat16=in_bfloat16)

    if cache is None or network.config.features_sha256 is None:
        return run_backbone()
    inputs = ("tokens", *_source(network), device.type, in_bfloat16, size, images)
    return cached(cache, inputs, lambda: run_backbone().cpu()).to(device)


def _source(network: DinoSegmenter) -> tuple[str, tuple[int, ...]]:
    return network.config.features_sha256 or network.config.features, network.config.blocks
