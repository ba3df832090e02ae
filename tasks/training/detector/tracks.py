"""Decides, by their motion, which tracks of the teacher and of the detector are objects, and which are clutter."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Literal

import cv2
import numpy as np

from model.masks.boxes import Box, box_areas, box_iou, boxes_of, translation
from model.masks.regions import Region, regions_in
from model.masks.shapes import Ids, Mask
from model.video.detection import BoxTrack
from model.video.registration import Shift, shift_at

RegionTrack = dict[int, Region]
"""An object of the teacher, by frame."""

TrackKind = Literal["known", "object", "unknown", "clutter"]
"""A track of the detector is one of the teacher's, a further object, undecided, or background."""

# Travel is measured in sizes, the square root of a box's area.
_MIN_TRAVEL = 0.15
_MIN_TRAVEL_PX = 2.0
_MIN_CROWDED_TRAVEL = 1.0  # of a label that touches others; with less, the detector learns the teacher's merged groups
_MIN_LONE_TRAVEL = 0.7  # far from all that the teacher has found; a plant sways by less

_MIN_FRAMES = 8
_STEADY_FRAMES = 6  # before and after a label
_MAX_AREA_CHANGE = 0.25  # on average over those frames, as a logarithm; a larger one means a merge or a split
_RIM_PX = 1.2  # by which an outline may vary besides
_MAX_TOUCHING = 0.1  # of an object's rim

_SAME_IOU = 0.3
_MIN_OBJECT_SCORE = 0.45
_MIN_UNKNOWN_SCORE = 0.3
_MIN_MEMBER_SCORE = 0.25  # of a track that extends a crowd
_LASTING = 0.6  # of the window


def tracks_in(ids: Iterable[Ids]) -> list[RegionTrack]:
    """Return the objects of consecutive id maps."""
    tracks = defaultdict[int, RegionTrack](dict)
    for frame, labels in enumerate(ids):
        for number, region in regions_in(labels).items():
            tracks[number][frame] = region
    return list(tracks.values())


def box_path(track: RegionTrack) -> dict[int, Box]:
    """Return the boxes of a track, by frame."""
    return dict(zip(track, boxes_of(track.values()), strict=True))


def size_px(boxes: Mapping[int, Box]) -> float:
    """Return the side of a square with the usual area of the boxes."""
    return float(np.median(box_areas(np.array([*boxes.values()]))) ** 0.5)


def travel_px(boxes: Mapping[int, Box], shifts: Sequence[Shift] = ()) -> float:
    """Return how far a box gets from its first place in the scene. One that only grows or jitters stays."""
    path = [np.zeros(4)]
    for start, stop in pairwise(sorted(boxes)):
        centre = (boxes[start][:2] + boxes[start][2:]) / 2
        camera = sum((shift_at(centre, shift) for shift in shifts[start + 1 : stop + 1]), np.zeros(2))
        path.append(path[-1] + boxes[stop] - boxes[start] - np.tile(camera, 2))
    first, *later = (np.median(part, 0).tolist() for part in np.array_split(path, min(6, len(path))))
    return max((math.hypot(*translation(first, each)) for each in later), default=0.0)


def verified_frames(
    track: RegionTrack, ids: Sequence[Ids], shifts: Sequence[Shift], *, follows_flow: bool = False
) -> set[int]:
    """Return the frames in which a track of the teacher is a label: it lasts, and its area is steady.

    Among others it must also travel or follow the optical flow, since the teacher cannot tell apart what hardly moves.
    """
    if len(track) < _MIN_FRAMES:
        return set()
    boxes = box_path(track)
    travels = follows_flow or travel_px(boxes, shifts) >= _MIN_CROWDED_TRAVEL * size_px(boxes)

    def is_steady(frame: int) -> bool:
        area = track[frame].area
        near = [track[each].area for each in range(frame - _STEADY_FRAMES, frame + _STEADY_FRAMES + 1) if each in track]
        change = np.abs(np.log(np.divide(near, area))).mean()
        return len(near) >= _STEADY_FRAMES - 1 and change < _MAX_AREA_CHANGE + _RIM_PX / area**0.5

    return {frame for frame in filter(is_steady, track) if travels or is_apart(track[frame], ids[frame])}


def is_apart(region: Region, ids: Ids) -> bool:
    """Return whether other objects hardly touch one."""
    window = window_of(boxes_of([region])[0], 1)
    around = ids[window]
    is_own = around == ids[region.box][region.mask][0]
    is_rim = (cv2.dilate(is_own.view(np.uint8), np.ones((3, 3), np.uint8)) > 0) & ~is_own
    return bool(np.count_nonzero(around[is_rim]) <= _MAX_TOUCHING * is_rim.sum())


def near_objects(teacher: Sequence[RegionTrack], found: Sequence[BoxTrack], size: tuple[int, ...], count: int) -> Mask:
    """Return where an object may rest in a window of ``count`` frames: near the teacher's, or near others that are.

    The distant cars of a jam hardly move, and neither does a plant. But they form a chain with the cars that do.
    """
    is_free = np.ones(size, np.uint8)
    regions = [region for track in teacher for region in track.values()]
    for region in regions:
        is_free[region.box][region.mask] = 0
    if not regions:
        return np.zeros(size, bool)
    is_near = cv2.distanceTransform(is_free, cv2.DIST_L2, 3) <= np.median([each.area for each in regions]) ** 0.5
    rest = [each.boxes for each in found if len(each.boxes) >= _LASTING * count and each.score > _MIN_MEMBER_SCORE]
    places = {index: (np.median([*boxes.values()], 0), size_px(boxes)) for index, boxes in enumerate(rest)}
    while members := [index for index, (box, _) in places.items() if is_near[window_of(box)].any()]:
        for box, margin_px in map(places.pop, members):
            is_near[window_of(box, margin_px)] = True
    return np.asarray(is_near)


def kind_of(
    track: BoxTrack,
    *,
    teacher: Sequence[Mapping[int, Box]],
    shifts: Sequence[Shift],
    is_near: Mask,
    changes: Callable[[Mapping[int, Box]], bool],
    min_size_px: float,
) -> TrackKind:
    """Judge a track of the detector.

    Args:
        track: at any score.
        teacher: the boxes of the teacher's tracks.
        shifts: of the camera.
        is_near: from ``near_objects``.
        changes: returns whether the frames differ from their plates within some boxes.
        min_size_px: anything smaller that is far from the teacher's objects is a speck.
    """
    frames = list(track.boxes)[:: 1 + len(track.boxes) // 8]
    others = [np.reshape([each[frame] for each in teacher if frame in each], (-1, 4)) for frame in frames]
    ious = [box_iou(track.boxes[frame][None], each).max(initial=0) for frame, each in zip(frames, others, strict=True)]
    if np.median(ious) > _SAME_IOU:
        return "known"
    alone = is_alone(track.boxes, is_near)
    is_verified = moves(track.boxes, shifts, is_alone=alone) and changes(track.boxes)
    if alone and not (is_verified and size_px(track.boxes) > min_size_px and track.score > _MIN_UNKNOWN_SCORE):
        return "clutter"
    is_sure = track.score > _MIN_OBJECT_SCORE and len(track.boxes) > _MIN_FRAMES
    return "object" if is_verified and is_sure else "unknown"


def is_alone(boxes: Mapping[int, Box], is_near: Mask) -> bool:
    """Return whether a track mostly stays outside of ``near_objects``."""
    return not np.median([is_near[window_of(box)].any() for box in list(boxes.values())[:: 1 + len(boxes) // 8]])


def moves(boxes: Mapping[int, Box], shifts: Sequence[Shift], *, is_alone: bool) -> bool:
    """Return whether a track travels far enough to be an object."""
    min_travel = _MIN_LONE_TRAVEL if is_alone else _MIN_TRAVEL
    return travel_px(boxes, shifts) > max(_MIN_TRAVEL_PX, min_travel * size_px(boxes))


def window_of(box: Box, margin_px: float = 0.0) -> tuple[slice, slice]:
    """Return the rows and columns of a box."""
    left, top, right, bottom = np.rint(box + margin_px * np.array([-1, -1, 1, 1])).clip(0).astype(int).tolist()
    return slice(top, max(bottom, top + 1)), slice(left, max(right, left + 1))
