"""Chooses the two numbers that a detector stores besides its weights: its resolution and its threshold."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

import numpy as np
from jaxtyping import Float

from model.masks import object_extents
from model.video._internal import BoxTrack
from tasks.dataset.windows import Window
from tasks.training.data._detector.labels import Teachers, teacher_ids
from tasks.training.data._detector.tracks import Kind

_MIN_PIXELS = 40_000
_MAX_PIXELS = 300_000  # the network then takes about as long as decoding, tracking and writing
_SMALL_PX = 32.0  # the teacher misses what is far smaller than its small objects, so these get ample room
_TINY_PX = 10.0  # frames are enlarged only for objects below this
_MAX_ENLARGEMENT = 1.5

_THRESHOLDS = np.arange(0.25, 0.61, 0.025)
_USUAL_THRESHOLD = 0.35
_TOLERANCE = 0.01  # of the best F1


class Resolution(NamedTuple):
    """How finely a detector sees its footage."""

    max_pixels: int
    small_px: float
    """The size of the teacher's small objects at that resolution."""


def choose_resolution(windows: Sequence[Window], teachers: Teachers, max_pixels: int | None) -> Resolution | None:
    """Follow the lower quartile of the sizes of the teacher's objects; None if it has found none."""
    sizes = [
        (extent.area / ids.size) ** 0.5
        for window in windows
        for ids in teacher_ids(window, teachers.key_for(window))[::8]
        for extent in object_extents(ids).values()
    ]
    if not sizes:
        return None
    small = float(np.quantile(sizes, 0.25))
    if max_pixels is None:
        native = float(np.median([window.clip.height * window.clip.width for window in windows]))
        enlargement = np.clip(_TINY_PX / (small * native**0.5), 1, _MAX_ENLARGEMENT)
        max_pixels = round(min(max((_SMALL_PX / small) ** 2, _MIN_PIXELS), enlargement**2 * native, _MAX_PIXELS))
    return Resolution(max_pixels, small * max_pixels**0.5)


def held_out_scores(
    judged: Sequence[tuple[BoxTrack, Kind]], teacher: Sequence[Collection[int]], frames: range
) -> Float[np.ndarray, " thresholds"]:
    """Return, for each threshold, the F1 of the detector's tracks in frames that it was not trained on.

    The teacher's objects and the verified ones count as true, clutter as false, and undecided tracks not at all.
    A window without an object has 1 only while no clutter passes. ``teacher`` has the frames of each of its tracks.
    """
    counts = {kind: np.zeros(len(_THRESHOLDS)) for kind in ("known", "object", "unknown", "clutter")}
    for track, kind in judged:
        counts[kind] += sum(frame in frames for frame in track.boxes) * (track.score > _THRESHOLDS)
    num_known = sum(frame in frames for track in teacher for frame in track)
    true = np.minimum(counts["known"], num_known) + counts["object"]
    return np.asarray((2 * true + 1e-3) / (true + counts["clutter"] + num_known + counts["object"][0] + 1e-3))


def choose_threshold(scores: Sequence[np.ndarray]) -> float:
    """Return the middle one of the thresholds with about the best mean of ``held_out_scores``."""
    if not scores:
        return _USUAL_THRESHOLD
    means = np.mean(scores, 0)
    good = _THRESHOLDS[means >= means.max() - _TOLERANCE]
    return float(good[(len(good) - 1) // 2])
