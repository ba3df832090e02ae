"""Object F1: how well a model's boxes match the objects that the teacher has found or that motion verifies.

No model is trusted to be complete. The reference is pooled, as in the evaluation of search engines: it holds the
teacher's objects, and those of either compared model that travel and lie on change. A model's parts replace a whole
only where they move apart. Parts that are as large as the objects beside them may be a group that barely moves, and
count neither way. Any other box is false, as a fragment of an object or as clutter.

A few pixels decide the IoU of a tiny object, and a teacher's mask of it is often too tight. So each reference box takes
in the change beside it, and a box that is too small or too large gets partial credit.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import cached_property, reduce
from itertools import combinations
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool
from scipy.sparse.csgraph import connected_components

from model.masks.boxes import Box, Boxes, box_areas, box_iou, intersections, union
from model.masks.ids import object_extents
from model.masks.resize import resize_nearest
from model.masks.shapes import Ids, Mask
from model.video.detection import BoxTrack
from model.video.tracking.identities import assign
from tasks.training.detector.motion import WindowMotion
from tasks.training.detector.tracks import is_alone, moves, near_objects, size_px, tracks_in, travel_px, window_of

Track = Mapping[int, Box]
"""The boxes of an object, by frame."""

MAX_PIXELS = 150_000
"""The size at which motion is measured."""

_MIN_IOU = 0.3  # for full credit
_MIN_PARTIAL_IOU = 0.05
_RIM_PX = 4  # around a reference box, within which change belongs to the object
_NEARBY_CLUTTER = 0.5  # the weight of a false box near other objects, since it may be one at rest
_PSEUDO_COUNT = 8  # boxes; as many as one object has in the scored frames of a clip
_INSIDE = 0.6  # of a box, for it to be a part of another
_MIN_FRAMES = 3  # of a verified track
_NUM_NEIGHBOURS = 3
_SIMILAR_AREAS = (0.6, 2.0)  # of the parts of a group, relative to these neighbours; the halves of an object have 0.5

# of the size of the larger of two parts
_MIN_GAP = 0.1
_MIN_DIVERGENCE = 0.15
_MAX_DIVERGENCE = 1.0
_DRIFT = 0.2  # of their travel, because an animal bends and turns on its way


class ObjectScores(NamedTuple):
    """A model's boxes against the reference. The fields are counts over all frames."""

    num_frames: float
    num_objects: float
    """Of the reference."""
    num_boxes: float
    num_matched: float
    num_true: float
    """The credit for the matched boxes."""
    num_split: float
    """Objects that hold a fragment. Each counts as one false box, since many fragments more likely make up a group."""
    num_clutter: float

    @property
    def f1(self) -> float:
        """Smoothed by a pseudo-count, so that a few boxes cannot decide a clip that is nearly empty."""
        return (2 * self.num_true + _PSEUDO_COUNT) / (self.num_objects + self._num_judged + _PSEUDO_COUNT)

    @property
    def precision(self) -> float | None:
        """None without a box."""
        return self.num_true / self._num_judged if self._num_judged else None

    @property
    def recall(self) -> float | None:
        """None without an object."""
        return self.num_true / self.num_objects if self.num_objects else None

    @property
    def _num_judged(self) -> float:
        return self.num_matched + self.num_split + self.num_clutter


class ObjectScoring:
    """Scores models in the frames of ``motion``. All ids are given by frame, for the same frames across a window."""

    def __init__(self, motion: WindowMotion, teacher: Mapping[int, Ids]) -> None:
        self._motion = motion
        self._ids = teacher

    def scores(self, *models: Mapping[int, Ids]) -> list[ObjectScores]:
        """Return the scores of each model, against the reference that they and the teacher make up together."""
        footage = self._motion.footage
        found = list(map(self._tracks, models))
        regions = tracks_in(resize_nearest(each, footage.size) for each in self._ids.values())
        pool = [BoxTrack(dict(track), 1.0) for tracks in found for track in tracks]
        is_near = near_objects(regions, pool, footage.size, len(self._ids))

        def is_verified(track: Track) -> bool:
            travels = len(track) >= _MIN_FRAMES and moves(track, footage.shifts, is_alone=is_alone(track, is_near))
            return travels and self._motion.changes_within(track)

        verified = [list(filter(is_verified, tracks)) for tracks in found]
        references = {frame: pooled_objects(self._teacher, verified, frame) for frame in self._motion.frames}
        return [self._score(tracks, [is_alone(each, is_near) for each in tracks], references) for tracks in found]

    def _score(
        self, tracks: Sequence[Track], are_alone: Sequence[bool], references: Mapping[int, Boxes]
    ) -> ObjectScores:
        counts = []
        for frame, objects in references.items():
            is_far = np.array([alone for track, alone in zip(tracks, are_alone, strict=True) if frame in track], bool)
            counts.append(_count(_boxes(tracks, frame), is_far, objects, self._motion.changed[frame]))
        return ObjectScores(*np.sum(counts, 0).tolist())

    @cached_property
    def _teacher(self) -> list[Track]:
        return self._tracks(self._ids)

    def _tracks(self, ids: Mapping[int, Ids]) -> list[Track]:
        tracks = defaultdict[int, dict[int, Box]](dict)
        for frame, labels in ids.items():
            zoom = np.tile(np.divide(self._motion.footage.size, labels.shape)[::-1], 2)
            for number, extent in object_extents(labels).items():
                tracks[number][frame] = zoom * (extent.left, extent.top, extent.right, extent.bottom)
        return list(tracks.values())


def pooled_objects(teacher: Sequence[Track], verified: Sequence[Sequence[Track]], frame: int) -> Boxes:
    """Return the reference of a frame, given the verified tracks of each model."""
    wholes = _boxes(teacher, frame)
    candidates = _boxes([track for tracks in verified for track in tracks], frame)
    for box in candidates[np.argsort(-box_areas(candidates), kind="stable")]:
        smaller_areas = np.minimum(box_areas(wholes), box_areas(box[None]))
        is_new = (intersections(box[None], wholes) <= _INSIDE * smaller_areas).all()
        if is_new and (box_iou(box[None], wholes) < _MIN_IOU).all():
            wholes = np.vstack([wholes, box])
    present = [[track for track in tracks if frame in track] for tracks in verified]
    holders = [_holders(_boxes(tracks, frame), wholes) for tracks in present]
    objects = [np.zeros((0, 4))]
    for number, whole in enumerate(wholes):
        parts = (
            [tracks[n] for n in np.flatnonzero(own == number)] for tracks, own in zip(present, holders, strict=True)
        )
        finest = max((_distinct(each, frame) for each in parts), key=len, default=whole[None])
        objects.append(finest if len(finest) > 1 else whole[None])
    return np.vstack(objects)


def _holders(boxes: Boxes, wholes: Boxes) -> np.ndarray:
    """Return for each box the whole that it lies within and fits best, or -1."""
    is_inside = intersections(boxes, wholes) > _INSIDE * box_areas(boxes)[:, None]
    return np.pad(is_inside * box_iou(boxes, wholes), ((0, 0), (1, 0))).argmax(1) - 1


def _distinct(parts: Sequence[Track], frame: int) -> Boxes:
    """Return the boxes of some tracks in a frame, after joining those that move as one."""
    boxes = _boxes(parts, frame)
    if len(parts) < 2:
        return boxes
    links = np.zeros((len(parts), len(parts)), bool)
    for first, second in combinations(range(len(parts)), 2):
        links[first, second] = _move_as_one(parts[first], parts[second])
    count, groups = connected_components(links, directed=False)
    return np.array([reduce(union, boxes[groups == number]) for number in range(count)])


def _move_as_one(first: Track, second: Track) -> bool:
    """Return whether two tracks nearly always touch, and keep their places beside each other."""
    frames = sorted(first.keys() & second.keys())
    own, other = (np.array([each[frame] for frame in frames]) for each in (first, second))
    gaps_px = (np.maximum(own[:, :2], other[:, :2]) - np.minimum(own[:, 2:], other[:, 2:])).max(1)
    size = max(size_px(first), size_px(second))
    if np.count_nonzero(gaps_px > _MIN_GAP * size + 1) >= _MIN_FRAMES:
        return False
    offsets = dict(zip(frames, own - other, strict=True))
    return travel_px(offsets) <= min(_MIN_DIVERGENCE * size + _DRIFT * travel_px(first), _MAX_DIVERGENCE * size)


def _count(boxes: Boxes, is_far: Bool[np.ndarray, " n"], objects: Boxes, changed: Mask) -> ObjectScores:
    """Match the boxes of one frame. ``is_far`` marks those that are far from all objects."""
    iou = box_iou(boxes, np.reshape([_with_change(each, changed) for each in objects], (-1, 4)))
    matches = assign(iou * (iou >= _MIN_PARTIAL_IOU))
    is_false = np.ones(len(boxes), bool)
    is_false[list(matches)] = False
    holders = _holders(boxes, objects)
    divided = set(holders[is_false]) - {-1}
    whole = boxes[[box for box, number in matches.items() if number not in divided]]
    return ObjectScores(
        num_frames=1,
        num_objects=len(objects),
        num_boxes=len(boxes),
        num_matched=len(matches),
        num_true=sum(min(1.0, iou[pair] / _MIN_IOU) for pair in matches.items()),
        num_split=sum(not _are_like_neighbours(boxes[holders == number], whole) for number in divided),
        num_clutter=np.where(is_far, 1.0, _NEARBY_CLUTTER)[is_false & (holders < 0)].sum(),
    )


def _are_like_neighbours(parts: Boxes, whole: Boxes) -> bool:
    """Return whether the parts of an object are as large as the nearest objects that the model has found whole."""
    if len(whole) < _NUM_NEIGHBOURS:
        return False
    distances = np.linalg.norm(whole.reshape(-1, 2, 2).mean(1) - parts.reshape(-1, 2).mean(0), axis=1)
    ratio = np.median(box_areas(parts)) / np.median(box_areas(whole[np.argsort(distances)[:_NUM_NEIGHBOURS]]))
    return bool(_SIMILAR_AREAS[0] < ratio < _SIMILAR_AREAS[1])


def _with_change(box: Box, changed: Mask) -> Box:
    rows, columns = window_of(box, _RIM_PX)
    left, top, width, height = cv2.boundingRect(changed[rows, columns].astype(np.uint8))
    corner = np.tile([columns.start + left, rows.start + top], 2)
    return union(box, corner + np.array([0.0, 0.0, width, height])) if width else box


def _boxes(tracks: Sequence[Track], frame: int) -> Boxes:
    return np.array([track[frame] for track in tracks if frame in track], float).reshape(-1, 4)
