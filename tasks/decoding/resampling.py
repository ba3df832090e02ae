"""The times of frames, without I/O.

A video is resampled to a constant rate, or read in spans. A feed gets a continuous timeline, which is related to the
clock and sampled; a clip of it gets timestamps without pauses.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from statistics import median_low
from typing import Any, TypeVar

T = TypeVar("T")

Span = tuple[float, float]
"""Start and end in seconds since the first frame. The end is excluded."""

_SAME_TIME_SECONDS = 1e-6  # far below any frame period, far above the rounding of a double after hours
_MARGIN_SECONDS = 1.0  # for reordered frames, and the neighbours that deinterlacing and resampling look at
_MAX_HELD_BYTES = 64 << 20  # a stream with so rare I-frames is decoded whole
_MAX_B_FRAMES = 16  # that are shown before a frame that was sent earlier
_MAX_JUMP_SECONDS = 2.0  # by which a live timestamp may advance more than the clock did
_MAX_FILE_JUMP_SECONDS = 3600.0
_CLOCK_WINDOW_SECONDS = 10.0
_EARLY = 0.25  # of the interval; tolerates jitter when the source has just the wanted rate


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


def is_within(seconds: float, spans: Sequence[Span], margin_seconds: float = 0.0) -> bool:
    """Return whether a time lies in one of the sorted, disjoint spans."""
    following = bisect_right(spans, seconds - margin_seconds, key=lambda span: span[1])
    return following < len(spans) and spans[following][0] <= seconds + margin_seconds


def packets_for(
    packets: Iterator[Any], spans: Sequence[Span], seconds_of: Callable[[Any], float | None]
) -> Iterator[Any]:
    """Yield the packets of the spans, each time from the second I-frame before, as open groups of pictures need.

    Unlike seeking, this needs no index. A packet is always kept if ``seconds_of`` does not know its time.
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


class Timeline:
    """Maps timestamps to seconds from 0. Missing timestamps are filled in, and steps of the source's clock removed.

    A jump within ``duration``, which a file declares, is a pause of the recorder and stays.
    """

    def __init__(self, frame_seconds: float, duration: float = 0.0) -> None:
        self.frame_seconds = frame_seconds
        """A running estimate of the frame period."""
        self.latest = -frame_seconds
        """The highest time so far."""
        self._shift: float | None = None
        self._count = 0
        self._longest_pause = max(_MAX_FILE_JUMP_SECONDS, duration)
        self._before_jump = 0.0, 0.0, -math.inf  # the shift, the latest time and the count

    def place(self, timestamp: float | None, elapsed: float | None = None) -> float:
        """Return the time of the next packet. ``elapsed`` is the time since the previous one arrived, if it is live."""
        seconds = self.latest + self.frame_seconds
        reach = max(_MAX_JUMP_SECONDS, _MAX_B_FRAMES * self.frame_seconds)
        self._count += 1
        if timestamp is not None:
            self._shift = seconds - timestamp if self._shift is None else self._shift
            step = timestamp + self._shift - self.latest
            is_plausible = -reach < step < (self._longest_pause if elapsed is None else elapsed + _MAX_JUMP_SECONDS)
            shift, latest, count = self._before_jump
            if not is_plausible and self._count - count <= _MAX_B_FRAMES and abs(timestamp + shift - latest) < reach:
                return timestamp + shift  # a B-frame from before the jump
            if abs(step) >= reach:
                self._before_jump = self._shift, self.latest, self._count
            if not is_plausible:
                self._shift = seconds - timestamp
            seconds = timestamp + self._shift
        self.frame_seconds += (min(reach, max(0.0, seconds - self.latest)) - self.frame_seconds) / min(self._count, 50)
        self.latest = max(self.latest, seconds)
        return seconds


class ClockOffset:
    """The offset from stream time to arrival time: the smallest recent difference, which has the least network delay.

    Old differences expire, so that the offset follows a camera whose clock drifts.
    """

    def __init__(self) -> None:
        self._previous = self._current = math.inf
        self._window_start = -math.inf

    def update(self, seconds: float, arrival: float) -> float:
        """Return the offset, given one more packet."""
        if arrival - self._window_start > _CLOCK_WINDOW_SECONDS:
            self._previous = self._current
            self._current = math.inf
            self._window_start = arrival
        self._current = min(self._current, arrival - seconds)
        return min(self._previous, self._current)


class Sampler:
    """Selects frames at a mean ``interval`` in seconds, which may change at any time."""

    def __init__(self, interval: float) -> None:
        self.interval = interval
        self._last_slot = -math.inf
        self._last = -math.inf

    def take(self, seconds: float) -> bool:
        """Return whether the frame at this time is selected."""
        slot = self._last_slot + self.interval
        if seconds < slot - _EARLY * self.interval or seconds <= self._last:
            return False
        self._last_slot = slot if seconds < slot + self.interval else seconds
        self._last = seconds
        return True


def without_pauses(times: Sequence[float]) -> list[float]:
    """Return presentation times from 0, in the given order, with each pause shortened to one frame period."""
    ordered = sorted(set(times))
    steps = [later - earlier for earlier, later in pairwise(ordered)]
    period = median_low(steps or [0.0])
    kept = (period if step > max(_MAX_JUMP_SECONDS, 4 * period) else step for step in steps)
    shortened = dict(zip(ordered, accumulate(kept, initial=0.0), strict=True))
    return [shortened[time] for time in times]


def decoding_times(presentation: Sequence[int]) -> list[int]:
    """Return strictly increasing decoding timestamps, none after its presentation timestamp, for packets in order."""
    rising: list[int] = []
    for tick in sorted(presentation):
        rising.append(max(tick, rising[-1] + 1) if rising else tick)
    delay = max(slot - tick for slot, tick in zip(rising, presentation, strict=True))
    return [slot - delay for slot in rising]
