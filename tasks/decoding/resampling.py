"""Resamples a stream with arbitrary timestamps to a constant frame rate."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")

_SAME_TIME_SECONDS = 1e-6  # far below any frame period, far above the rounding of a double after hours


def resample(frames: Iterable[tuple[float, T]], fps: float) -> Iterator[tuple[float, T]]:
    """Yield the frame nearest to each of the times t0, t0 + 1/fps, t0 + 2/fps, ... up to the last frame.

    ``frames`` are (seconds, frame), sorted by time. Ties go to the earlier frame. Each frame is yielded at most once,
    with its own time, because a repeated frame would look like an object that stopped. Holds one frame in memory, and
    skips any gap in constant time, even one of years from a corrupt timestamp.
    """
    start: float | None = None
    tick = 0
    held: tuple[float, T] | None = None
    for current in frames:
        if start is None:
            start = current[0]
        if held is not None:
            middle = (held[0] + current[0] + _SAME_TIME_SECONDS) / 2
            last_tick = math.floor((middle - start) * fps)  # the last tick that is nearer to the held frame
            if last_tick >= tick:
                yield held
                tick = last_tick + 1
        held = current
    if held is not None and start is not None and start + tick / fps <= held[0] + _SAME_TIME_SECONDS:
        yield held
