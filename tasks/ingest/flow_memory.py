"""The memory of RAFT's correlation volume, which grows with the square of a frame's pixels."""

from __future__ import annotations

import math
from collections.abc import Iterable
from contextlib import suppress

import torch

from model.masks.resize import scaled_size
from model.optical_flow.keyframes import flow_size
from model.threads import mapped
from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.compute.allocation import total_memory
from tasks.dataset.recipe import Recipe
from tasks.footage.frames import probe
from tasks.footage.search import FootageItem

_CELL_PX = 8
_PAIR_BYTES = 4 * (1 + 1 / 4 + 1 / 16 + 1 / 64)  # of two cells: float32, in a pyramid of four levels
_USABLE = 0.8  # of a device's memory
_SMALL_BYTES = 1e9  # fits wherever an ingest runs
_NUM_PROBES = 8  # at a time


def flow_bytes(height: int, width: int, recipe: Recipe) -> float:
    """Return the memory that the optical flow of stored frames of this size needs; 0 without RAFT."""
    if not _uses_raft(recipe):
        return 0.0
    size = (height, width) if recipe.is_dense else flow_size(height, width, recipe.flow_max_side)
    return _PAIR_BYTES * math.prod(math.ceil(side / _CELL_PX) for side in size) ** 2


def reserved_bytes(videos: Iterable[tuple[FootageItem, Recipe]], limits: DecodeLimits) -> float:
    """Return the largest ``flow_bytes`` of some videos. Only those whose flow has no fixed size are opened."""

    def of_video(video: tuple[FootageItem, Recipe]) -> float:
        item, recipe = video
        with suppress(FootageError):  # its worker rejects it
            header = probe(item, limits)
            width = round(header.width * header.stretch)
            return flow_bytes(*scaled_size(header.height, width, recipe.max_side), recipe)
        return 0.0

    unbounded = (each for each in videos if _uses_raft(each[1]) and not each[1].flow_max_side)
    return max(mapped(of_video, unbounded, _NUM_PROBES), default=0.0)


def require_memory(shape: tuple[int, ...], recipe: Recipe, device: str) -> None:
    """Raise FootageError if the optical flow of frames of this shape cannot fit on a device."""
    height, width = shape[:2]
    if (needed := flow_bytes(height, width, recipe)) < _SMALL_BYTES:
        return
    place = "machine" if device == "cpu" else "GPU"
    there = total_memory() if device == "cpu" else torch.cuda.get_device_properties(device).total_memory
    if needed > _USABLE * there:
        side_px = int(max(height, width) * (_USABLE * there / needed) ** 0.25 / 64) * 64
        raise FootageError(
            "too_large",
            f"{recipe.flow_estimator} needs {needed / 1e9:.1f} GB for frames of {width}x{height}, and this {place} "
            f"has {there / 1e9:.1f} GB: ingest with --max-side {side_px} or less",
        )


def _uses_raft(recipe: Recipe) -> bool:
    return bool(recipe.gaps) and recipe.flow_estimator.startswith("raft")
