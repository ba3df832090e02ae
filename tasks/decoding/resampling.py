"""Resamples a stream with arbitrary timestamps to a constant frame rate."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from tasks.base.limits import DecodeLimits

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


# The frame rate of footage that states none.

IMAGE_FRAME_RATE = 24.0
"""The rate of DAVIS (Perazzi et al., CVPR 2016, section 3)."""


def image_frame_rate(limits: DecodeLimits) -> float:
    """Return the rate at which a sequence of images plays."""
    return limits.frame_rate or IMAGE_FRAME_RATE


# Drops the packets that are not needed to decode some spans of a video. Unlike seeking, this needs no index.

Span = tuple[float, float]
"""Start and end in seconds since the first frame. The end is excluded."""

_MARGIN_SECONDS = 1.0  # for reordered frames, and the neighbours that deinterlacing and resampling look at
_MAX_HELD_BYTES = 64 << 20  # a stream with so rare I-frames is decoded whole


def is_within(seconds: float, spans: Sequence[Span], margin_seconds: float = 0.0) -> bool:
    """Return whether a time lies in one of the sorted, disjoint spans."""
    following = bisect_right(spans, seconds - margin_seconds, key=lambda span: span[1])
    return following < len(spans) and spans[following][0] <= seconds + margin_seconds


def packets_for(
    packets: Iterator[Any], spans: Sequence[Span], seconds_of: Callable[[Any], float | None]
) -> Iterator[Any]:
    """Yield the packets of the spans, each time from the second I-frame before, as open groups of pictures need.

    A packet is always kept if ``seconds_of`` does not know its time.
    """
    previous: list[Any] = []
    current: list[Any] = []
    num_bytes = 0
    for packet in packets:
        if packet.is_keyframe:
            previous = current
            current = []
            num_bytes = 0
        current.append(packet)
        num_bytes += packet.size
        seconds = seconds_of(packet)
        if seconds is None or is_within(seconds, spans, _MARGIN_SECONDS) or num_bytes > _MAX_HELD_BYTES:
            yield from (*previous, *current)
            previous.clear()
            current.clear()
