"""Chooses what a detector stores besides its weights: its resolution, its threshold, and where it may be used."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

import numpy as np
from jaxtyping import Float
from scipy.special import stdtrit

from model.masks.boxes import box_areas
from model.masks.ids import object_extents
from model.masks.shapes import Image
from model.methods.base import Method
from model.methods.detector import NUM_SCENES, Detector, DetectorConfig, thumbnail
from model.metrics.detection import BoxCounts
from model.video.chunk import Networks
from model.video.detection import BoxTrack
from model.video.familiarity import view_of, why_unsuited
from tasks.base.settings import Settings
from tasks.dataset.annotations import AnnotatedFrame, boxes_px
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.registry.model_files import load_model
from tasks.training.detector.labels import Teachers, teacher_ids
from tasks.training.detector.tracks import TrackKind
from tasks.weights.bundled import GWM_MODEL

_MIN_PIXELS = 40_000
_MAX_PIXELS = 300_000  # the network then takes about as long as decoding, tracking and writing
_SMALL_PX = 32.0  # the teacher misses what is far smaller than its small objects, so these get ample room
_TINY_PX = 10.0  # frames are enlarged only for objects below this
_MAX_ENLARGEMENT = 1.5

THRESHOLDS = np.arange(0.25, 0.61, 0.025)
_TOLERANCE = 0.01  # of F1

_MIN_NEW_CAMERAS = 5  # with objects
_CONFIDENCE = 0.95


class Resolution(NamedTuple):
    """How finely a detector sees its footage."""

    max_pixels: int
    small_px: float
    """The size of the teacher's small objects at that resolution."""


class WindowScores(NamedTuple):
    """The F1 of a detector and of its teacher in one window, against the objects that either has found."""

    detector: Float[np.ndarray, " thresholds"]
    teacher: float
    has_objects: bool


def choose_resolution(windows: Sequence[Window], teachers: Teachers, max_pixels: int | None) -> Resolution | None:
    """Follow the lower quartile of the sizes of the teacher's objects; None if it has found none."""
    sizes = [
        (extent.area / ids.size) ** 0.5
        for window in windows
        for ids in teacher_ids(window, teachers.key_for(window))[::8]
        for extent in object_extents(ids).values()
    ]
    return _resolution(sizes, windows, max_pixels)


def labelled_resolution(
    annotated: Mapping[Window, Sequence[AnnotatedFrame]], max_pixels: int | None
) -> Resolution | None:
    """Likewise for the objects that people have labelled, each of which counts as the ellipse in its box."""
    objects = [
        each for frames in annotated.values() for frame in frames for each in frame.objects if not each.is_ignored
    ]
    return _resolution(np.sqrt(np.pi / 4 * box_areas(boxes_px(objects, (1, 1)))).tolist(), list(annotated), max_pixels)


def _resolution(sizes: Sequence[float], windows: Sequence[Window], max_pixels: int | None) -> Resolution | None:
    """``sizes`` are the square roots of the fractions of their frames that the objects cover."""
    if not sizes:
        return None
    small = float(np.quantile(sizes, 0.25))
    if max_pixels is None:
        native = float(np.median([window.clip.height * window.clip.width for window in windows]))
        enlargement = np.clip(_TINY_PX / (small * native**0.5), 1, _MAX_ENLARGEMENT)
        max_pixels = round(min(max((_SMALL_PX / small) ** 2, _MIN_PIXELS), enlargement**2 * native, _MAX_PIXELS))
    return Resolution(max_pixels, small * max_pixels**0.5)


def window_scores(
    judged: Sequence[tuple[BoxTrack, TrackKind]], teacher: Sequence[Collection[int]], frames: range
) -> WindowScores:
    """Score the tracks of a detector in some frames of a window. ``teacher`` has the frames of each of its tracks.

    The teacher's objects and the verified ones count as true, clutter as false, and undecided tracks not at all.
    A window without an object has 1 only while no clutter passes.
    """
    counts = {kind: np.zeros(len(THRESHOLDS)) for kind in ("known", "object", "unknown", "clutter")}
    for track, kind in judged:
        counts[kind] += sum(frame in frames for frame in track.boxes) * (track.score > THRESHOLDS)
    num_known = sum(frame in frames for track in teacher for frame in track)
    num_objects = num_known + counts["object"][0]
    true = np.minimum(counts["known"], num_known) + counts["object"]
    return WindowScores(
        detector=(2 * true + 1e-3) / (true + counts["clutter"] + num_objects + 1e-3),
        teacher=(2 * num_known + 1e-3) / (num_known + num_objects + 1e-3),
        has_objects=bool(num_objects),
    )


def choose_threshold(scores: Sequence[WindowScores]) -> float:
    """Return the middle one of the thresholds with about the best mean F1."""
    return _among_best(np.mean([each.detector for each in scores], 0), 0.5)


def labelled_threshold(counts: Iterable[Sequence[BoxCounts]]) -> float:
    """Return a high one of those, given the counts of each labelled excerpt at ``THRESHOLDS``."""
    pooled = [sum(each, BoxCounts()).mean_f1 for each in zip(*counts, strict=True)]
    return _among_best(np.array(pooled), 0.75)  # frames that it was trained on show too few false tracks


def _among_best(scores: Float[np.ndarray, " n"], quantile: float) -> float:
    good = THRESHOLDS[scores >= scores.max() - _TOLERANCE]
    return float(good[int(quantile * (len(good) - 1))])


def matches_teacher(scores: Sequence[WindowScores], threshold: float) -> bool:
    """Return whether a one-sided t-test over several recordings shows a detector to be no worse than its teacher."""
    if sum(each.has_objects for each in scores) < _MIN_NEW_CAMERAS:
        return False
    gains = np.array([np.interp(threshold, THRESHOLDS, each.detector) - each.teacher for each in scores])
    radius = stdtrit(len(gains) - 1, _CONFIDENCE) * gains.std(ddof=1) / len(gains) ** 0.5
    return bool(gains.mean() - radius > -_TOLERANCE)


def remember_field(detector: Detector, windows: Sequence[Window]) -> None:
    """Describe frames of the windows by their colours and textures, and by DINOv2 unless that is switched off.

    Raises WeightsError if DINOv2 cannot be loaded.
    """
    frames = [(window, window.frames[place]) for place in (0, -1) for window in windows][:NUM_SCENES]
    images = [_thumbnail(window, frame) for window, frame in frames]
    detector.scenery.remember(images)
    if Settings().features != "none":
        head = _head(str(detector.threshold.device))
        for image in images[: len(windows)]:
            detector.views.add(view_of(image, head))


def resembling(windows: Sequence[Window], labelled: Sequence[Window], device: str) -> set[Window]:
    """Return the windows that show the video, the scenery or the set-up of a labelled one."""
    sources = {each.clip.source for each in labelled}
    if not (others := [each for each in windows if each.clip.source not in sources]):
        return set(windows)
    memory = Detector(DetectorConfig()).to(device)
    remember_field(memory, labelled)
    memory.scenery.holds_on_same_setup.fill_(True)
    networks = Networks(segmenter=memory, default=cache(lambda: Networks(segmenter=memory, cue=_head(device))))
    return set(windows) - {it for it in others if why_unsuited([_thumbnail(it, it.frames[0])], memory, networks)}


def _head(device: str) -> Method:
    return load_model(str(GWM_MODEL), device=device).method


def is_new_camera(window: Window, detector: Detector) -> bool:
    """Return whether a window's scenery is none that the detector was trained on."""
    return not detector.scenery.shows(_thumbnail(window, window.frames[0]))


def _thumbnail(window: Window, frame: int) -> Image:
    image = FrameReader.of_clip(window.dataset, window.clip).read_image(0, frame)
    return thumbnail(np.ascontiguousarray(image.permute(1, 2, 0).numpy()))
