"""Measures the masks of a clip, again whenever they change, to derive the object timelines and the warnings.

A warning flags a suspicious frame from the masks alone: an object jumps, breaks up, disappears or appears abruptly.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from jaxtyping import Bool, Float

from model.masks.ids import ids_in
from tasks.review.clip import ClipReview, Span
from tasks.review.session.priority import PRIORITY
from tasks.segmentation.objects import Seen, measure, read_measures, read_objects, small

_MEDIAN_RADIUS = 12  # frames on either side, for the running median
_MIN_SPACING = 12  # frames between two warnings
_MIN_SCORE = 0.3
_APPEARS = "appears in the next frame"


@dataclass(frozen=True, kw_only=True)
class MaskWarning:
    """A frame that the user should check. ``why`` completes "Object N ..."; ``score`` is the severity in 0..1."""

    frame: int
    object: int
    why: str
    score: float


def find_warnings(
    frames: Sequence[Mapping[int, Seen]], cuts: Collection[int] = (), locked: Collection[int] = ()
) -> list[MaskWarning]:
    """Return warnings, the most severe first, after non-maximum suppression over about half a second.

    Args:
        frames: The measurements of each object in each frame.
        cuts: The first frames of shots, where any change is expected.
        locked: Frames that the user has confirmed.
    """
    first = {object_id: frame for frame in reversed(range(len(frames))) for object_id in frames[frame]}
    last = {object_id: frame for frame, measured in enumerate(frames) for object_id in measured}
    candidates = list[MaskWarning]()
    cuts = frozenset(cuts)
    for object_id in sorted(first):  # frames beyond the median's reach cannot affect the scores of a track
        start, end = max(0, first[object_id] - _MEDIAN_RADIUS), last[object_id] + _MEDIAN_RADIUS + 1
        candidates += _track_warnings(object_id, frames[start:end], start, cuts)
    kept = []
    suppressed = set(locked)
    for each in sorted(candidates, key=lambda each: (-each.score, each.frame)):
        if each.frame not in suppressed:
            kept.append(each)
            suppressed.update(range(each.frame - _MIN_SPACING + 1, each.frame + _MIN_SPACING))
    return kept


def _track_warnings(
    object_id: int, frames: Sequence[Mapping[int, Seen]], start: int, cuts: Collection[int]
) -> list[MaskWarning]:
    """Return the warnings of one object in ``frames``, the first of which is frame ``start`` of the clip."""
    track = [measured.get(object_id) for measured in frames]
    present = np.array([each is not None for each in track])
    areas = np.array([each.share if each else 0.0 for each in track])
    at_border = np.array([each is not None and each.at_border for each in track])
    overlap = np.ones(len(track))
    continued = np.flatnonzero(present[1:] & present[:-1]) + 1
    overlap[continued] = [each.overlap for frame in continued.tolist() if (each := track[frame])]
    largest_component = np.array([each.whole if each else 1.0 for each in track])
    scores_by_reason = {
        "jumps": _drop_below_median(overlap),
        "breaks into pieces": _drop_below_median(largest_component),
        "disappears": _disappearances(present, areas, at_border),
        _APPEARS: _disappearances(present[::-1], areas[::-1], at_border[::-1])[::-1],
    }
    return [
        MaskWarning(frame=start + frame, object=object_id, why=why, score=round(float(scores[frame]), 3))
        for why, scores in scores_by_reason.items()
        for frame in np.flatnonzero(scores >= _MIN_SCORE).tolist()
        if start + frame + (why == _APPEARS) not in cuts
    ]


def _drop_below_median(values: Float[np.ndarray, " t"]) -> Float[np.ndarray, " t"]:
    """Return how far each value lies below the running median, as a fraction of that median."""
    padded = np.pad(values, _MEDIAN_RADIUS, mode="reflect" if len(values) > _MEDIAN_RADIUS else "edge")
    median = np.median(np.lib.stride_tricks.sliding_window_view(padded, 2 * _MEDIAN_RADIUS + 1), axis=1)
    return np.clip((median - values) / np.maximum(median, 0.1), 0, 1)


def _disappearances(
    present: Bool[np.ndarray, " t"], areas: Float[np.ndarray, " t"], at_border: Bool[np.ndarray, " t"]
) -> Float[np.ndarray, " t"]:
    """Score each first frame without the object: high if it was large, and returns later or was not at the border."""
    scores = np.zeros(len(present))
    median_area = float(np.median(areas[present])) if present.any() else 1.0
    for last in np.flatnonzero(present[:-1] & ~present[1:]).tolist():
        returns = bool(present[last + 1 :].any())
        scores[last + 1] = min(1.0, areas[last] / median_area) * (0.9 if returns else 0.2 if at_border[last] else 0.7)
    return scores


@dataclass(frozen=True, kw_only=True)
class Overview:
    """The measurements of a clip so far.

    Attributes:
        progress: The fraction of frames whose measurements are up to date.
        spans: The frame ranges in which each object is visible, by id.
        warnings: The most severe first, and none for a frame whose measurements are out of date.
        revision: The revision of the clip that was measured.
    """

    progress: float
    spans: Mapping[int, tuple[Span, ...]]
    warnings: tuple[MaskWarning, ...]
    revision: int = field(compare=False)


class MaskMonitor:
    """Keeps the measurements of a clip up to date. One thread calls ``update``; any thread may read ``overview``."""

    def __init__(self, clip: ClipReview, cuts: Collection[int] = ()) -> None:
        self._clip = clip
        self._cuts = cuts
        self._measured: list[Mapping[int, Seen]] = [{} for _ in range(clip.num_frames)]
        self._visible: list[Collection[int]] = [() for _ in range(clip.num_frames)]  # also objects too small to measure
        self._is_stale = np.ones(clip.num_frames, bool)
        self._overview = Overview(progress=0.0, spans={}, warnings=(), revision=clip.revision)
        if (stored := read_measures(clip.folder)) and len(stored[1]) == clip.num_frames:
            self._measured = [*stored[1]]
            self._visible = [*stored[1]]
            self._is_stale = self._affected(clip.unsaved_spans()) | self._incomplete_frames()
            self._publish(clip.revision, ())

    @property
    def overview(self) -> Overview:
        """The latest measurements, without warnings that a newer correction may have resolved."""
        overview = self._overview
        if overview.revision == self._clip.revision:
            return overview
        is_stale = self._affected(self._clip.changed_since(overview.revision))
        is_stale[self._clip.locked_frames] = True
        warnings = tuple(each for each in overview.warnings if not is_stale[each.frame])
        progress = min(overview.progress, 1 - float(is_stale.mean()), 0.99)  # not complete until ``update`` has run
        return replace(overview, progress=progress, warnings=warnings)

    def possible_frames(self, object_id: int) -> list[int]:
        """Return the frames in which an object is visible, and those that have not been measured yet."""
        overview = self._overview
        if overview.progress < 1:
            return list(range(self._clip.num_frames))
        spans = [*overview.spans.get(object_id, ()), *self._clip.changed_since(overview.revision)]
        return np.flatnonzero(self._affected(spans)).tolist()

    def update(self, max_frames: int) -> bool:
        """Measure up to ``max_frames`` stale frames; return False if everything was up to date."""
        revision = self._clip.revision
        if revision == self._overview.revision and not self._is_stale.any():
            return False
        self._is_stale |= self._affected(self._clip.changed_since(self._overview.revision))
        still_valid = self.overview.warnings
        last_frame = None
        ids = None
        for frame in np.flatnonzero(self._is_stale)[:max_frames].tolist():
            PRIORITY.wait()
            self._is_stale[frame] = False  # before reading, so that an unreadable frame is not retried forever
            previous = ids if last_frame == frame - 1 or not frame else small(self._clip.ids(frame - 1))
            last_frame = frame
            whole = self._clip.ids(frame)
            ids = small(whole)
            self._visible[frame] = ids_in(whole)
            self._measured[frame] = measure(ids, previous)
        self._publish(revision, still_valid)
        return True

    def _incomplete_frames(self) -> Bool[np.ndarray, " t"]:
        """Return the frames whose stored measurements may lack an object, because downsampling skipped its pixels."""
        counts = Counter(object_id for measured in self._measured for object_id in measured)
        is_incomplete = np.zeros(self._clip.num_frames, bool)
        for each in read_objects(self._clip.folder):
            if counts[each.id] < each.num_frames:
                lifetime = np.s_[each.first_frame : each.last_frame + 1]
                is_incomplete[lifetime] |= [each.id not in measured for measured in self._measured[lifetime]]
        return is_incomplete

    def _affected(self, spans: list[Span]) -> Bool[np.ndarray, " t"]:
        """Return which frames' measurements depend on the given ranges: each frame is compared with the one before."""
        affected = np.zeros(self._clip.num_frames, bool)
        for first, last in spans:
            affected[first : last + 2] = True
        return affected

    def _publish(self, revision: int, warnings: tuple[MaskWarning, ...]) -> None:
        if not self._is_stale.any():  # new warnings need all frames: later ones tell whether an object returns
            warnings = tuple(find_warnings(self._measured, self._cuts, self._clip.locked_frames))
        progress = 1 - float(self._is_stale.mean())
        spans = _visible_spans(self._visible)
        self._overview = Overview(progress=progress, spans=spans, warnings=warnings, revision=revision)


def _visible_spans(frames: Iterable[Collection[int]]) -> dict[int, tuple[Span, ...]]:
    by_object: dict[int, list[Span]] = {}
    for frame, visible in enumerate(frames):
        for object_id in visible:
            spans = by_object.setdefault(object_id, [])
            if spans and spans[-1][1] == frame - 1:
                spans[-1] = (spans[-1][0], frame)
            else:
                spans.append((frame, frame))
    return {object_id: tuple(spans) for object_id, spans in sorted(by_object.items())}
