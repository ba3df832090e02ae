"""The timing of a feed, without I/O: a continuous timeline, its relation to the clock, and which frames to sample."""

from __future__ import annotations

import math
from collections.abc import Sequence

_MAX_B_FRAMES = 16  # that are shown before a frame that was sent earlier
_MAX_JUMP_SECONDS = 2.0  # by which a live timestamp may advance more than the clock did
_MAX_FILE_JUMP_SECONDS = 3600.0
_CLOCK_WINDOW_SECONDS = 10.0
_EARLY = 0.25  # of the interval; tolerates jitter when the source has just the wanted rate


class Timeline:
    """Maps timestamps to seconds from 0. Missing timestamps are filled in, and steps of the source's clock removed."""

    def __init__(self, frame_seconds: float) -> None:
        self.frame_seconds = frame_seconds
        """A running estimate of the frame period."""
        self.latest = -frame_seconds
        """The highest time so far."""
        self._shift: float | None = None
        self._count = 0

    def place(self, timestamp: float | None, elapsed: float | None = None) -> float:
        """Return the time of the next packet. ``elapsed`` is the time since the previous one arrived, if it is live."""
        seconds = self.latest + self.frame_seconds
        if timestamp is not None:
            longest = _MAX_FILE_JUMP_SECONDS if elapsed is None else elapsed + _MAX_JUMP_SECONDS
            shortest = -max(_MAX_JUMP_SECONDS, _MAX_B_FRAMES * self.frame_seconds)
            if self._shift is None or not shortest < timestamp + self._shift - self.latest < longest:
                self._shift = seconds - timestamp
            seconds = timestamp + self._shift
        self._count += 1
        self.frame_seconds += (max(0.0, seconds - self.latest) - self.frame_seconds) / min(self._count, 50)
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
            self._previous, self._current, self._window_start = self._current, math.inf, arrival
        self._current = min(self._current, arrival - seconds)
        return min(self._previous, self._current)


class Sampler:
    """Selects frames at a mean ``interval`` in seconds, which may change at any time."""

    def __init__(self, interval: float) -> None:
        self.interval, self._last_slot, self._last = interval, -math.inf, -math.inf

    def take(self, seconds: float) -> bool:
        """Return whether the frame at this time is selected."""
        slot = self._last_slot + self.interval
        if seconds < slot - _EARLY * self.interval or seconds <= self._last:
            return False
        self._last_slot, self._last = slot if seconds < slot + self.interval else seconds, seconds
        return True


def decoding_times(presentation: Sequence[int]) -> list[int]:
    """Return strictly increasing decoding timestamps, none after its presentation timestamp, for packets in order."""
    rising: list[int] = []
    for tick in sorted(presentation):
        rising.append(max(tick, rising[-1] + 1) if rising else tick)
    delay = max(slot - tick for slot, tick in zip(rising, presentation, strict=True))
    return [slot - delay for slot in rising]
