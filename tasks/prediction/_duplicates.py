"""Finds duplicate frames, so that only distinct frames are segmented.

Security cameras and cartoons often have 10 distinct frames per second in a 30 fps stream. Optical flow is then zero
between duplicates and too large between distinct frames. Compression makes duplicates differ slightly, and a static
scene looks similar, so duplicates are recognised by their cadence: they come in runs of about equal length.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from model.masks import Image

THUMBNAIL_SIDE = 128
"""Longer side of the frames that are compared. Downscaling averages out noise, but not moving objects."""

_CHANGED_FRACTION = 0.002  # a frame's change is the mean over its most changed pixels, so a small object counts fully
_DUPLICATE_RATIO = 0.3  # a duplicate changes less than this fraction of the largest change nearby
_NEARBY_FRAMES = 20  # before and after
_MIN_REFERENCE_CHANGE = 50.0  # floor of that largest change, of 255: codec keyframes change a static scene by up to 15
_MIN_RUNS = 4  # needed to recognise a cadence
_DISTINCT_RUN = 50  # this many distinct frames in a row show that the video has no duplicates


@dataclass(frozen=True, kw_only=True)
class Duplicates:
    """The duplicate frames of a clip."""

    indices: frozenset[int]
    """Frames that repeat the previous one."""
    distinct_fraction: float
    """Fraction of the frames that do not."""
    median_change: float
    """Median of ``frame_changes`` over the distinct frames, 0 to 255."""


def scan_for_duplicates(thumbnails: Iterable[Image]) -> Duplicates:
    """Compare consecutive thumbnails. The scan stops early for a video without duplicates, which saves decoding it."""
    changes: list[float] = []
    for change in frame_changes(thumbnails):
        changes.append(change)
        if len(changes) % _DISTINCT_RUN == 0 and _are_distinct(np.array(changes[-_DISTINCT_RUN:], np.float32)).all():
            break
    indices = find_duplicates(np.array(changes, np.float32))
    distinct = [change for index, change in enumerate(changes) if index and index not in indices]
    return Duplicates(
        indices=indices,
        distinct_fraction=1 - len(indices) / max(1, len(changes)),
        median_change=float(np.median(distinct)) if distinct else 0.0,
    )


def frame_changes(frames: Iterable[Image]) -> Iterator[float]:
    """Yield each frame's difference to the previous one in its most changed pixels, 0 to 255; 0 for the first."""
    previous: NDArray[np.int16] | None = None
    for frame in frames:
        current = frame.astype(np.int16)
        if previous is None:
            yield 0.0
        else:
            differences = np.abs(current - previous).max(-1).ravel()
            count = max(1, int(_CHANGED_FRACTION * differences.size))
            yield float(np.partition(differences, -count)[-count:].mean())
        previous = current


def find_duplicates(changes: NDArray[np.float32]) -> frozenset[int]:
    """Return the indices of duplicate frames, given ``frame_changes``.

    Where the scene is static for longer than the cadence, frames are kept at the cadence's rate.
    """
    starts = np.flatnonzero(_are_distinct(changes))
    lengths = np.diff(starts, append=len(changes))
    cadence = _cadence(lengths)
    distinct = {
        int(start) + int(number * cadence)
        for start, length in zip(starts, lengths, strict=True)
        for number in range(max(1, int(length / cadence)))
    }
    return frozenset(range(len(changes))) - distinct


def _are_distinct(changes: NDArray[np.float32]) -> NDArray[np.bool_]:
    largest = sliding_window_view(np.pad(changes, _NEARBY_FRAMES), 2 * _NEARBY_FRAMES + 1).max(1)
    is_distinct: NDArray[np.bool_] = changes >= _DUPLICATE_RATIO * np.maximum(largest, _MIN_REFERENCE_CHANGE)
    is_distinct[:1] = True
    return is_distinct


def _cadence(run_lengths: NDArray[np.int64]) -> float:
    """Return the mean number of frames per distinct frame, or 1 if the runs have no regular length."""
    regular = run_lengths[np.abs(run_lengths - np.median(run_lengths)) <= 1]
    return float(regular.mean()) if len(run_lengths) >= _MIN_RUNS and 2 * len(regular) >= len(run_lengths) else 1.0
