"""Finds the picture of a moving camera inside a still graphic, as in a broadcast or a stream.

The graphic would make the camera count as static, and the whole moving scene as foreground. So the picture is
segmented alone, and its masks are pasted into the frame.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.masks.soft import roi_slices
from model.video.background import difference, evenly_spaced
from model.video.chunk import Chunk, ChunkResult
from model.video.registration import register, travels
from model.video.spool import ProbabilitySpool

Inset = Float[Tensor, " 4"]
"""Left, top, right and bottom, as fractions of the frame."""

_NOISE_LEVELS = 3  # by which compression changes a graphic on average
_MIN_AREA = 0.1  # of the frame
_MIN_FILL = 0.6  # of the picture changes; a plain sky does not
_MAX_SPILL = 0.1  # of its changed pixels, and of all others, may change outside of it, as in a clock
_MAX_SHIFT = 0.03  # of the frame, between the halves of a chunk; a rectangle that moves is a vehicle


def find_inset(chunk: Chunk) -> Inset | None:
    """Return the rectangle that changes in an otherwise still frame, if a moving camera has filmed it."""
    if chunk.is_burst or len(chunk.camera.stretches) > 1 or not chunk.camera.is_static:
        return None
    (stretch,) = chunk.camera.stretches
    samples = [stretch.images[index] for index in evenly_spaced(len(chunk))[::2]]
    middle = len(samples) // 2
    inset, later = (_rectangle(half) for half in (samples[: middle + 1], samples[middle:]))
    if inset is None or later is None or (inset - later).abs().max() > _MAX_SHIFT:
        return None
    starts = evenly_spaced(len(chunk) - 1)[::3]
    steps = [register(*(cropped(image, inset) for image in stretch.images[start : start + 2])) for start in starts]
    is_rigid = np.median([step.support for step in steps]) > _MIN_FILL / 2  # unlike water or a crowd
    return inset if is_rigid and travels(steps, cropped(samples[0], inset).shape, chunk.frame_rate) else None


def _rectangle(images: Sequence[Image]) -> Inset | None:
    """Return the rectangle that the changed pixels fill. It needs two sides of its own, since a horizon is one."""
    is_changed = np.mean([difference(images[0], each) for each in images[1:]], 0) > _NOISE_LEVELS
    if not is_changed.any():
        return None
    (left, right), (top, bottom) = (_longest_run(is_changed.mean(axis)) for axis in (0, 1))
    inside = is_changed[top:bottom, left:right]
    height, width = is_changed.shape
    num_sides = (left > 0) + (top > 0) + (right < width) + (bottom < height)
    is_filled = inside.size > _MIN_AREA * is_changed.size and inside.mean() > _MIN_FILL
    is_alone = is_changed.sum() - inside.sum() < _MAX_SPILL * min(inside.sum(), is_changed.size - inside.size)
    is_inset = num_sides > 1 and is_filled and is_alone
    return torch.tensor([left / width, top / height, right / width, bottom / height]) if is_inset else None


def _longest_run(fractions: Float[np.ndarray, " n"]) -> tuple[int, int]:
    """Return the start and the end of the longest run of rows or columns in which much changes."""
    is_changed = np.r_[False, fractions > fractions.max() / 4, False]
    runs = np.flatnonzero(np.diff(is_changed)).reshape(-1, 2)
    start, stop = runs[np.diff(runs).argmax()].tolist()
    return start, stop


def cropped(image: Image, inset: Inset) -> Image:
    """Return the picture in a frame."""
    return np.ascontiguousarray(image[roi_slices(image.shape, inset)])


def pasted(result: ChunkResult, inset: Inset) -> ChunkResult:
    """Return the result of the picture as one of the whole frame, in which the graphic is background."""
    left, top, right, bottom = inset.tolist()
    _, rows, columns = result.segments.frame_shape
    down = rows / (bottom - top)
    across = columns / (right - left)
    margins = (round(top * down), round((1 - bottom) * down)), (round(left * across), round((1 - right) * across))
    masks = ProbabilitySpool(torch.from_numpy(np.pad(each.numpy(), margins)) for each in result.segments.groups())
    ids = RunLengthIds(np.pad(each, margins) for each in result.tracks.ids)
    return replace(result, segments=masks, tracks=replace(result.tracks, ids=ids))
