"""Lets several predictors share the expensive measurements of the same frames.

A value is keyed by a hash of everything that it is computed from: frames, settings and weights. A predictor therefore
gets the same masks with a cache as without one, and shares whatever its model does not influence.
"""

from __future__ import annotations

import hashlib
import io
import pickle
from collections.abc import Callable, Iterator
from dataclasses import fields, is_dataclass
from typing import Any, TypeVar, cast

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from model.masks.shapes import Image
from model.methods.base import AnySizeSegmenter, Method
from model.networks.dino_segmenter import DinoSegmenter, resize_input
from model.precision import computes_bfloat16
from model.types import Segmentation
from model.video.flow import ChunkFlow
from model.video.masks import as_tensor
from model.video.spool import ProbabilitySpool

Value = TypeVar("Value")

_CHECKSUM_BYTES = 32


class MeasurementCache:
    """Optical flow, motion masks, background subtraction, DINOv2 tokens and self-trained cues, by their inputs.

    Nothing is evicted, so one cache should serve one short clip.

    Args:
        stored: from ``to_bytes``. Damaged content is ignored, and no content can run code.
    """

    def __init__(self, stored: bytes = b"") -> None:
        self._stored = _parsed(stored)
        self._used = dict[str, Any]()

    @property
    def reused_fraction(self) -> float:
        """How many of the values that were asked for came from ``stored``; 1 if none was asked for."""
        return len(self._used.keys() & self._stored.keys()) / len(self._used) if self._used else 1.0

    def to_bytes(self) -> bytes:
        """Return the values that were asked for."""
        stream = io.BytesIO()
        torch.save(self._used, stream)
        return _checksum(stream.getvalue()) + stream.getvalue()

    def _get(self, key: str, compute: Callable[[], Value]) -> Value:
        if key not in self._used:
            self._used[key] = self._stored[key] if key in self._stored else compute()
        value: Value = self._used[key]
        return value


def cached(cache: MeasurementCache | None, inputs: tuple[object, ...], compute: Callable[[], Value]) -> Value:
    """Return ``compute()``, which must depend only on ``inputs``. Callers must not change the value.

    It may consist of tensors on the CPU, ``ChunkFlow``, ``ProbabilitySpool``, numbers, tuples and lists.
    """
    return compute() if cache is None else cache._get(fingerprint(inputs), compute)


def fingerprint(inputs: object) -> str:
    """Return a hash of nested settings, arrays and networks. A frozen backbone counts by its hash in the settings."""
    digest = hashlib.sha256()
    for part in _parts(inputs):
        digest.update(part)
    return digest.hexdigest()


def _parts(value: object) -> Iterator[bytes]:
    if value is None or isinstance(value, str | int | float):
        yield f"{value!r};".encode()
    elif isinstance(value, Tensor):
        yield from _parts(value.detach().cpu().numpy())
    elif isinstance(value, np.ndarray):
        yield f"{value.dtype}{value.shape};".encode()
        yield value.tobytes()
    elif isinstance(value, tuple | list):
        yield f"[{len(value)};".encode()
        for each in value:
            yield from _parts(each)
    elif isinstance(value, nn.Module):
        yield from _parts((type(value).__name__, getattr(value, "config", None), *value.state_dict().values()))
    elif is_dataclass(value):
        yield from _parts((type(value).__name__, *(getattr(value, each.name) for each in fields(value))))
    else:
        raise TypeError(f"got a {type(value).__name__}: a MeasurementCache hashes only settings, arrays and modules")


def _checksum(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()


def _parsed(stored: bytes) -> dict[str, Any]:
    content = stored[_CHECKSUM_BYTES:]
    if stored[:_CHECKSUM_BYTES] != _checksum(content):
        return {}
    try:
        with torch.serialization.safe_globals([ChunkFlow, ProbabilitySpool]):
            return dict(torch.load(io.BytesIO(content), weights_only=True))
    except pickle.UnpicklingError:  # it names other classes
        return {}


def segment_at(
    model: Method,
    images: UInt8[Tensor, "b 3 H W"],
    size: tuple[int, int],
    cache: MeasurementCache | None,
    *,
    allows_bfloat16: bool = False,
) -> Segmentation:
    """Return ``model.segment_at(images, size)``. With a cache, all heads on DINOv2 share the tokens of an image."""
    network = getattr(model, "network", None)
    if not isinstance(network, DinoSegmenter):
        return cast(AnySizeSegmenter, model).segment_at(images, size)
    tokens = _tokens(network, images, size, cache, allows_bfloat16)
    return network.decode(resize_input(images.to(tokens.device), size), tokens)


def segment_image(
    head: Method, image: Image, cache: MeasurementCache | None, *, allows_bfloat16: bool = False
) -> Segmentation:
    """Like ``segment_at``, for a head of the default training, which spends its patches at the image's aspect ratio."""
    assert head.frozen_tokens is not None
    size = head.frozen_tokens.input_size(*image.shape[:2])
    return segment_at(head, as_tensor(image)[None], size, cache, allows_bfloat16=allows_bfloat16)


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
        return [segment_at(first, images, size, cache, allows_bfloat16=True)]
    tokens = _tokens(one, images, size, cache, True)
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
