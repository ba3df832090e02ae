"""Drops the packets that are not needed to decode some spans of a video. Unlike seeking, this needs no index."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from typing import Any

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
