"""Runs a head on a frozen DINOv2. With a cache, all heads share the tokens of an image."""

from __future__ import annotations

from typing import cast

from jaxtyping import UInt8
from torch import Tensor

from model.methods import Method
from model.methods.base import AnySizeSegmenter
from model.networks.dino_segmenter import DinoSegmenter, resize_input
from model.types import Segmentation
from model.video._cache import MeasurementCache, cached


def segment_at(
    model: Method, images: UInt8[Tensor, "b 3 H W"], size: tuple[int, int], cache: MeasurementCache | None
) -> Segmentation:
    """Return ``model.segment_at(images, size)``."""
    network = getattr(model, "network", None)
    if cache is None or not isinstance(network, DinoSegmenter) or network.config.features_sha256 is None:
        return cast(AnySizeSegmenter, model).segment_at(images, size)
    device = network.embed.weight.device
    inputs = ("tokens", network.config.features_sha256, network.config.blocks, device.type, size, images)
    tokens = cached(cache, inputs, lambda: network.tokens(images, size).cpu())
    return network.decode(resize_input(images.to(device), size), tokens.to(device))
