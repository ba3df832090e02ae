"""Chooses the excerpts of a long recording that a training can learn from.

A first pass over two thumbnails per second scores the activity (``model/video/activity.py``). Excerpts are then chosen
greedily by their activity and by their distance from those chosen before, until the budget is spent. No excerpt
spans a pause of the recording.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice, pairwise, tee

import numpy as np
from jaxtyping import Bool, Float

from model.masks.shapes import Image
from model.video.activity import cell_changes, object_activity, slow_activity, unusual_changes
from tasks.base.limits import DEFAULT_FRAME_RATE, DecodeLimits
from tasks.base.text import clock_time, plural
from tasks.dataset.fingerprint import RecordingFingerprint
from tasks.dataset.kept import SAME_TIME_SECONDS, KeptFootage
from tasks.dataset.recipe import Recipe
from tasks.decoding.channel import VideoInfo
from tasks.decoding.resampling import Span
from tasks.footage.frames import Frame, iterate_thumbnails
from tasks.footage.search import FootageItem
from tasks.ingest.recipes import is_camera_sample

EXCERPT_SECONDS = 10

SHORT_SECONDS = 30
"""A video of up to this length is kept whole."""

_SAMPLE_RATE = 2
_LENGTH = EXCERPT_SECONDS * _SAMPLE_RATE
_THUMBNAIL_SIDE = 480
_BLOCK = 300 * _SAMPLE_RATE  # samples over which the usual change of a cell is measured
_SLOW_STEP = 4 * _SAMPLE_RATE  # samples over which slow motion is measured
_PAUSE_SECONDS = 2.0
_PAUSE_STEPS = 4  # a pause is also so many times longer than the usual step, which a time lapse makes long
_MIN_ACTIVITY = 0.3  # of an excerpt in which something moves
_EMPTY_EVERY = 12  # one of so many excerpts of the budget shows the empty scene
_SPANS_LISTED = 24


@dataclass(frozen=True, kw_only=True)
class Excerpts:
    """What is kept of a recording of ``seconds``, without pauses. Nothing moves in ``num_empty`` of the ``spans``."""

    spans: tuple[Span, ...]
    num_empty: int
    seconds: float
    fingerprint: bytes

    def __str__(self) -> str:
        kept = clock_time(min(_duration(self.spans), self.seconds))
        if kept == clock_time(self.seconds):
            return f"keeps all {kept}"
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


def stored_rate(header: VideoInfo, recipe: Recipe) -> float:
    """Return the frames per second that a recipe stores of a video."""
    rate = header.frame_rate or DEFAULT_FRAME_RATE
    return min(rate, recipe.fps or rate)


def max_excerpts(seconds: float, budget: int) -> int:
    """Return how many excerpts fit into a budget of seconds per hour; at least one."""
    return max(1, round(seconds) * budget // (3600 * EXCERPT_SECONDS))


def find_excerpts(
    item: FootageItem,
    budget: int,
    limits: DecodeLimits | None = None,
    *,
    min_seconds: float = 0.0,
    before: KeptFootage | None = None,
) -> Excerpts | None:
    """Scan a video, and return its excerpts; None if it is short and has no pause. Raises FootageError.

    Args:
        budget: Seconds per hour.
        min_seconds: So much is kept even if it exceeds the budget, as far as something moves.
        before: What an earlier ingest has kept of this recording. It stays, and only the part after it is examined.
    """
    times, activity, fingerprint = _scan(iterate_thumbnails(item, _SAMPLE_RATE, _THUMBNAIL_SIDE, limits))
    steps = np.diff(times, append=times[-1] + 1 / _SAMPLE_RATE)
    is_pause = steps > max(_PAUSE_SECONDS, _PAUSE_STEPS * float(np.median(steps)))
    recorded = np.cumsum(np.where(is_pause, 0, steps))  # seconds at the end of each sample
    is_whole = is_short(len(times) / _SAMPLE_RATE)
    if is_whole and not is_pause.any():
        return None
    kept = before.spans if before else ()
    first = int(np.searchsorted(recorded, before.seconds + 0.5 / _SAMPLE_RATE)) if before else 0
    is_active = _window_scores(activity) >= _MIN_ACTIVITY
    spare_samples = (min_seconds - _duration(kept)) * len(times) / recorded[-1]
    empty: list[int] = []
    if is_whole or (spare_samples >= len(times) - first and is_active[max(0, first - _LENGTH) :].mean() > 0.5):
        parts = [range(first, len(times))]
    else:
        count = max_excerpts(len(times) / _SAMPLE_RATE, budget) - (first and max_excerpts(first / _SAMPLE_RATE, budget))
        count = max(count, round(min(spare_samples, len(times) - first) / _LENGTH))
        active, empty = choose_excerpts(activity[first:], count)
        parts = [range(first + start, first + start + _LENGTH) for start in sorted([*active, *empty])]
    added = [span for part in parts for span in _spans(times, part, is_pause)]
    return Excerpts(
        spans=_disjoint([*kept, *added]),
        num_empty=len(empty),
        seconds=float(recorded[-1]),
        fingerprint=fingerprint.finish(has_motion=bool(is_active.any())),
    )


def choose_excerpts(activity: Float[np.ndarray, " t"], count: int) -> tuple[list[int], list[int]]:
    """Return the first samples of at most ``count`` disjoint excerpts: those with activity, and the empty ones."""
    if count < 1 or len(activity) < _LENGTH + 2:
        return [], []
    scores = _window_scores(activity[:-2])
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


def _window_scores(activity: Float[np.ndarray, " t"]) -> Float[np.ndarray, " n"]:
    """Return the activity of the excerpt that starts at each sample."""
    return np.convolve(activity, 0.5 + 0.5 * np.hanning(_LENGTH), "valid")  # the window centres a brief passage


def _spans(times: Sequence[float], samples: range, is_pause: Bool[np.ndarray, " t"]) -> Iterator[Span]:
    """Yield the times of some samples, without the pauses that follow any of them."""
    restarts = (sample + 1 for sample in samples[:-1] if is_pause[sample])
    for start, stop in pairwise([samples.start, *restarts, samples.stop]):
        if stop - start > 1:
            end = times[stop - 1] + SAME_TIME_SECONDS
            yield times[start], end if is_pause[stop - 1] else max(end, times[start] + (stop - start) / _SAMPLE_RATE)


def _disjoint(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Let each of the sorted spans start no earlier than its predecessor ends."""
    kept = list[Span]()
    for start, end in spans:
        earliest = kept[-1][1] if kept else start
        if end > earliest:
            kept.append((max(start, earliest), end))
    return tuple(kept)


def _duration(spans: Iterable[Span]) -> float:
    return sum(end - start for start, end in spans)


def _scan(frames: Iterable[Frame]) -> tuple[list[float], Float[np.ndarray, " t"], RecordingFingerprint]:
    """Return the time and the activity of each thumbnail, and the fingerprint of the recording."""
    times: list[float] = []
    fingerprint = RecordingFingerprint()

    def images() -> Iterator[Image]:
        for frame in frames:
            times.append(frame.time_seconds)
            fingerprint.add_image(frame.image)
            yield frame.image

    every, sparse = tee(images())
    fast = list[np.ndarray]()  # 4 MB per hour
    slow = list[np.ndarray]()
    slow_changes = cell_changes(islice(sparse, 0, None, _SLOW_STEP))
    for number, change in enumerate(cell_changes(every), 1):
        fast.append(change)
        if number % _SLOW_STEP == 0:  # in step, so that few thumbnails are in memory
            slow += islice(slow_changes, 1)
    activity = [0.0]
    for block in _blocks(fast, _BLOCK):
        unusual = unusual_changes(block)
        fingerprint.add_activity(unusual)
        activity += object_activity(unusual).tolist()
    creeping = [0.0, *chain.from_iterable(map(slow_activity, _blocks(slow, _BLOCK // _SLOW_STEP))), 0.0]
    nearest = np.rint(np.arange(len(activity) + 1) / _SLOW_STEP).astype(int)
    return times, np.maximum([*activity, 0.0], np.take(creeping, nearest, mode="clip")), fingerprint


def _blocks(changes: Sequence[np.ndarray], length: int) -> list[np.ndarray]:
    return np.array_split(np.array(changes), max(1, len(changes) // length)) if changes else []
