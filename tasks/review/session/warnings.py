"""Flag suspicious frames from the masks alone: an object jumps, breaks up, disappears or appears abruptly."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from jaxtyping import Bool, Float

from tasks.segmentation.measures import Seen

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
