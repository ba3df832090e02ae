"""Chooses the excerpts of a long recording that a training can learn from.

A first pass over two thumbnails per second scores the activity (``model/video/activity.py``). Excerpts are then chosen
greedily by their activity and by their distance from those chosen before, until the budget is spent.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from jaxtyping import Float

from model.masks import Image
from model.video.activity import cell_changes, unusual_changes
from tasks.dataset import Recipe, RecordingFingerprint
from tasks.decoding import Span
from tasks.footage import FootageItem, Frame, iterate_thumbnails
from tasks.ingest._recipes import is_camera_sample
from tasks.limits import DecodeLimits
from tasks.text import clock_time, plural

EXCERPT_SECONDS = 10

SHORT_SECONDS = 30
"""A video of up to this length is kept whole."""

_SAMPLE_RATE = 2
_LENGTH = EXCERPT_SECONDS * _SAMPLE_RATE
_THUMBNAIL_SIDE = 480
_BLOCK = 300 * _SAMPLE_RATE  # samples over which the usual change of a cell is measured
_MIN_ACTIVITY = 0.3  # of an excerpt in which something moves
_EMPTY_EVERY = 12  # one of so many excerpts of the budget shows the empty scene
_SPANS_LISTED = 24


@dataclass(frozen=True, kw_only=True)
class Excerpts:
    """What is kept of a recording of ``seconds``. Nothing moves in ``num_empty`` of the sorted ``spans``."""

    spans: tuple[Span, ...]
    num_empty: int
    seconds: float
    fingerprint: bytes

    def __str__(self) -> str:
        kept = clock_time(sum(end - start for start, end in self.spans))
        starts = ", ".join(clock_time(start) for start, _ in self.spans[:_SPANS_LISTED])
        more = " and later" if len(self.spans) > _SPANS_LISTED else ""
        empty = f" ({self.num_empty} without motion)" if self.num_empty else ""
        excerpts = plural(len(self.spans), "excerpt")
        return f"keeps {kept} of {clock_time(self.seconds)} in {excerpts}{empty}, at {starts}{more}"


def excerpt_budget(item: FootageItem, recipe: Recipe) -> int | None:
    """Return the budget that applies if the footage is long. A folder of frames has none: its duration is unknown."""
    return recipe.excerpt_budget if item.kind == "video" and not is_camera_sample(item.uri) else None


def is_short(seconds: float | None) -> bool:
    """Return whether a video is known to be kept whole."""
    return seconds is not None and round(seconds) <= SHORT_SECONDS


def max_excerpts(seconds: float, budget: int) -> int:
    """Return how many excerpts fit into a budget of seconds per hour; at least one."""
    return max(1, round(seconds) * budget // (3600 * EXCERPT_SECONDS))


def find_excerpts(item: FootageItem, budget: int, limits: DecodeLimits | None = None) -> Excerpts | None:
    """Scan a video, and return its excerpts; None if it is short. Raises FootageError."""
    times, activity, fingerprint = _scan(iterate_thumbnails(item, _SAMPLE_RATE, _THUMBNAIL_SIDE, limits))
    seconds = len(times) / _SAMPLE_RATE  # less than the duration if the recording pauses, or has fewer frames
    if is_short(seconds):
        return None
    active, empty = choose_excerpts(activity, max_excerpts(seconds, budget))
    spans = tuple(_span(times, start) for start in sorted([*active, *empty]))
    return Excerpts(
        spans=spans, num_empty=len(empty), seconds=times[-1], fingerprint=fingerprint.finish(has_motion=bool(active))
    )


def choose_excerpts(activity: Float[np.ndarray, " t"], count: int) -> tuple[list[int], list[int]]:
    """Return the first samples of at most ``count`` disjoint excerpts: those with activity, and the empty ones."""
    window = 0.5 + 0.5 * np.hanning(_LENGTH)  # centres a brief passage
    scores = np.convolve(activity[:-2], window, "valid")
    spacing = len(scores) / count
    distances = np.full(len(scores), np.inf)

    def take(merits: Float[np.ndarray, " n"], number: int) -> Iterator[int]:
        for _ in range(number):
            priorities = merits * np.sqrt(np.minimum(distances, spacing)) * (distances > _LENGTH)
            if not priorities.any():
                return
            start = int(priorities.argmax())
            np.minimum(distances, np.abs(np.arange(len(scores)) - start), out=distances)
            yield start

    is_active = scores >= _MIN_ACTIVITY
    merits = np.log1p(scores) * is_active  # the logarithm keeps one long event from taking the whole budget
    num_reserved = count // _EMPTY_EVERY
    active = list(take(merits, count - num_reserved))
    spacing = len(scores)
    empty = list(take(~is_active / (1 + scores), min(max(1, num_reserved), count - len(active))))
    return [*active, *take(merits, count - len(active) - len(empty))], empty


def _span(times: Sequence[float], start: int) -> Span:
    return times[start], max(times[start] + EXCERPT_SECONDS, times[start + _LENGTH - 1])


def _scan(frames: Iterable[Frame]) -> tuple[list[float], Float[np.ndarray, " t"], RecordingFingerprint]:
    """Return the time and the activity of each thumbnail, and the fingerprint of the recording."""
    times: list[float] = []
    fingerprint = RecordingFingerprint()

    def images() -> Iterator[Image]:
        for frame in frames:
            times.append(frame.time_seconds)
            fingerprint.add_image(frame.image)
            yield frame.image

    changes = np.array(list(cell_changes(images())))  # 4 MB per hour
    activity = [0.0]
    for block in np.array_split(changes, max(1, len(changes) // _BLOCK)) if len(changes) else ():
        unusual = unusual_changes(block)
        fingerprint.add_activity(unusual)
        activity += unusual.max((1, 2)).tolist()
    return times, np.array([*activity, 0.0]), fingerprint
