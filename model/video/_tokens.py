"""Runs a head on a frozen DINOv2. With a cache, all heads share the tokens of an image."""

from __future__ import annotations

from typing import cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from model.methods import Method
from model.methods.base import AnySizeSegmenter
from model.networks.dino_segmenter import DinoSegmenter, resize_input
from model.precision import computes_bfloat16
from model.types import Segmentation
from model.video._cache import MeasurementCache, cached


def segment_at(
    model: Method,
    images: UInt8[Tensor, "b 3 H W"],
    size: tuple[int, int],
    cache: MeasurementCache | None,
    *,
    allows_bfloat16: bool = False,
) -> Segmentation:
    """Return ``model.segment_at(images, size)``. In bfloat16, the backbone is three times as fast on a recent CPU."""
    network = getattr(model, "network", None)
    if not isinstance(network, DinoSegmenter) or not (cache or allows_bfloat16):
        return cast(AnySizeSegmenter, model).segment_at(images, size)
    device = network.embed.weight.device
    in_bfloat16 = allows_bfloat16 and computes_bfloat16(device)

    def run_backbone() -> Tensor:
        with torch.autocast(device.type, torch.bfloat16, enabled=in_bfloat16):
            return network.tokens(images, size).cpu()

    config = network.config
    inputs = ("tokens", config.features_sha256, config.blocks, device.type, in_bfloat16, size, images)
    tokens = cached(cache if config.features_sha256 else None, inputs, run_backbone)
    return network.decode(resize_input(images.to(device), size), tokens.to(device))
