"""Finds duplicate frames, so that only distinct frames are segmented.

Security cameras and cartoons often have 10 distinct frames per second in a 30 fps stream. Optical flow is then zero
between duplicates and too large between distinct frames. Compression makes duplicates differ slightly, and a static
scene looks similar, so duplicates are recognised by their cadence: they come in runs of about equal length.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import compress

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from model.masks.resize import resize_fast, scaled_size
from model.masks.shapes import Image
from model.video.background import difference
from tasks.footage.frames import Frame

_THUMBNAIL_SIDE = 128  # of the frames that are compared; downscaling averages out noise, but not moving objects
_CHANGED_FRACTION = 0.002  # a frame's change is the mean over its most changed pixels, so a small object counts fully
_DUPLICATE_RATIO = 0.3  # a duplicate changes less than this fraction of the largest change nearby
_NEARBY_FRAMES = 20  # before and after
_MIN_REFERENCE_CHANGE = 50.0  # floor of that largest change, of 255: I-frames change a static scene by up to 15
_DRIFT_STRIDE = 6  # frames
_MIN_RUNS = 4  # needed to recognise a cadence
_DISTINCT_RUN = 50  # this many distinct frames in a row show that the video has no duplicates
_HISTORY_FRAMES = 6000  # whose changes give the cadence

# that are read before the first of them is classified
_MIN_WAITING_FRAMES = 16
_MAX_WAITING_FRAMES = 250

_WAITING_BYTES = 320_000_000  # 250 frames of 480p, or 51 of 1080p


class DuplicateScan:
    """Drops the duplicates from a stream of frames, with a bounded look-ahead.

    Attributes:
        num_frames: how many frames were read, including duplicates.
        distinct_fraction: fraction of the recent frames that are no duplicates.
        median_change: median of ``frame_changes`` over these, 0 to 255.
        drift: the largest such difference between the first frame and a sample of the later ones.
    """

    def __init__(self) -> None:
        self.num_frames = 0
        self.distinct_fraction = 1.0
        self.median_change = 0.0
        self._changes = deque[float](maxlen=_HISTORY_FRAMES)
        self.drift = 0.0
        self._first: Image | None = None

    def distinct(self, frames: Iterable[Frame]) -> Iterator[Frame]:
        """Yield the distinct frames. Comparing and waiting end as soon as the video proves to have no duplicates."""
        frames = iter(frames)
        waiting = deque[Frame]()
        is_distinct = deque[bool]()

        def thumbnails() -> Iterator[Image]:
            for frame in self.counted(frames):
                waiting.append(frame)
                yield _thumbnail(frame.image)

        for change in frame_changes(thumbnails()):
            self._changes.append(change)
            if self.num_frames % _DISTINCT_RUN == 0 and _are_distinct(self._history()[-_DISTINCT_RUN:]).all():
                break
            fitting = _WAITING_BYTES // waiting[0].image.size
            if len(waiting) > min(_MAX_WAITING_FRAMES, max(_MIN_WAITING_FRAMES, fitting)):
                is_distinct = is_distinct or self._classify(len(waiting), len(waiting) // 2)
                yield from compress([waiting.popleft()], [is_distinct.popleft()])
        if rest := len(waiting) - len(is_distinct):
            is_distinct += self._classify(rest, rest)
        yield from compress((waiting.popleft() for _ in is_distinct), is_distinct)
        yield from self.counted(frames)

    def counted(self, frames: Iterable[Frame]) -> Iterator[Frame]:
        """Yield all frames, and only count them and measure their drift."""
        for frame in frames:
            if self._first is None:
                self._first = _thumbnail(frame.image)
            elif self.num_frames % _DRIFT_STRIDE == 1:
                later = resize_fast(frame.image, (len(self._first), self._first.shape[1]))
                self.drift = max(self.drift, *frame_changes([self._first, later]))
            self.num_frames += 1
            yield frame

    def _history(self) -> NDArray[np.float32]:
        return np.array(self._changes, np.float32)

    def _classify(self, num_latest: int, count: int) -> deque[bool]:
        """Return whether the first ``count`` of the ``num_latest`` frames are distinct, and update the statistics."""
        changes = self._history()
        found = find_duplicates(changes)
        start = len(changes) - num_latest
        distinct = np.delete(changes, [0, *found])
        self.median_change = float(np.median(distinct)) if len(distinct) else 0.0
        self.distinct_fraction = 1 - len(found) / len(changes)
        return deque(index not in found for index in range(start, start + count))


def _thumbnail(image: Image) -> Image:
    return resize_fast(image, scaled_size(image.shape[0], image.shape[1], _THUMBNAIL_SIDE))


def frame_changes(frames: Iterable[Image]) -> Iterator[float]:
    """Yield each frame's difference to the previous one in its most changed pixels, 0 to 255; 0 for the first."""
    previous = None
    for current in frames:
        if previous is None:
            yield 0.0
        else:
            differences = difference(current, previous).ravel()
            count = max(1, int(_CHANGED_FRACTION * differences.size))
            yield float(np.partition(differences, -count)[-count:].mean())
        previous = current


def find_duplicates(changes: NDArray[np.float32]) -> frozenset[int]:
    """Return the indices of duplicate frames, given ``frame_changes``.

    Where the scene is static for longer than the cadence, frames are kept at the cadence's rate.
    """
    is_distinct = _are_distinct(changes)
    starts = np.flatnonzero(is_distinct)
    if len(starts) in (1, len(changes)):
        return frozenset()
    if np.median(changes[~is_distinct]) > _DUPLICATE_RATIO * np.median(changes[starts[1:]]):
        return frozenset()  # faint, steady motion that lies around the threshold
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
