"""Finds out what one object looks like to a camera: cut-outs of reliable tracks, their kinds and their perspective."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import cv2
import numpy as np

from model.masks import Image, Mask, Region, resize_area, resize_fast
from model.masks.boxes import box_iou, boxes_of
from model.networks.instance_network import InstanceNetwork
from model.networks.small_unet import folded
from model.video import Tracker, TrackerConfig
from model.video.tracking.detection import detect
from model.weights import load_state_dict
from tasks.footage.rendering.cameras import CameraKind, CameraObjects, Specimen, sprite_of
from tasks.weights import INSTANCE_NETWORK

_MIN_SCORE = 0.5
_MIN_IOU = 0.65
_MIN_AREA_PX = 60

# of a track
_MIN_SPECIMENS = 4
_MAX_SPECIMENS = 24

_MIN_TRAVEL = 0.2  # square roots of the object's area
_UPRIGHT = 1.4  # the height over the width that divides the kinds, such as people from cars
_TOLERANCE = 0.17  # of an upright object's size; beyond it lie groups and fragments
_MAX_SLOPE = 2.5
_FITTED = 200

# the correlation of the edges in two plates of this size
_SAME_VIEW = 0.6
_THUMBNAIL = (48, 64)

_PLATE_FRAMES = 8


class View(NamedTuple):
    """The background of some consecutive frames, and their reliable tracks."""

    plate: Image
    tracks: Sequence[Sequence[Specimen]]


def view_of(images: Sequence[Image], masks: Iterable[Mask], rate: float, size: tuple[int, int]) -> View:
    """Track pseudo-labelled frames with the bundled instance network. ``size`` is the working resolution."""
    network = InstanceNetwork()
    network.load_state_dict(load_state_dict(INSTANCE_NETWORK))
    plate = np.median([resize_fast(each, size) for each in images[:: len(images) // _PLATE_FRAMES + 1]], 0)
    tracks = reliable_tracks(zip(images, masks, strict=True), rate, folded(network), size[0] / len(images[0]))
    return View(plate.astype(np.uint8), list(tracks))


def cameras_of(views: Iterable[View]) -> list[CameraObjects]:
    """Return the objects of each camera that has any. Cameras are told apart by their plates: a folder may mix them."""
    groups = list[list[View]]()
    for view in (each for each in views if each.tracks):
        if same := next((group for group in groups if _is_same_view(group[0].plate, view.plate)), None):
            same.append(view)
        else:
            groups.append([view])
    return [
        CameraObjects(kinds=camera_kinds(t for view in group for t in view.tracks), plates=[v.plate for v in group])
        for group in groups
    ]


def _is_same_view(first: Image, second: Image) -> bool:
    a, b = (cv2.Laplacian(resize_area(each, _THUMBNAIL), cv2.CV_32F).ravel() for each in (first, second))
    return first.shape == second.shape and bool(a @ b >= _SAME_VIEW * np.linalg.norm(a) * np.linalg.norm(b))


def reliable_tracks(
    frames: Iterable[tuple[Image, Mask]], rate: float, network: InstanceNetwork, scale: float = 1.0
) -> Iterator[list[Specimen]]:
    """Yield cut-outs of each object that travels, from the frames in which it is whole and touches no other.

    ``scale`` leads from these frames to the working resolution.
    """
    config = TrackerConfig()
    seen = defaultdict[int, list[tuple[Image, Region]]](list)
    tracker = Tracker(config)
    for image, mask in frames:
        found = detect(image, mask, network, config.min_area)
        regions = found.divide(tracker.update(found, np.zeros(2), 1 / rate))
        for track in tracker.tracks:
            index = track.detection
            region = regions.get(track.number)
            if index is None or region is None or region not in found.parts or not region.is_inside(mask.shape):
                continue
            fits = box_iou(found.boxes[[index]], boxes_of([region])).item() > _MIN_IOU
            if fits and found.scores[index] > _MIN_SCORE and region.area >= _MIN_AREA_PX:
                seen[track.number].append((image, region))
    for run in seen.values():
        travel = np.hypot(*np.ptp([region.centre for _, region in run], axis=0))
        if len(run) >= _MIN_SPECIMENS and travel > _MIN_TRAVEL * run[0][1].area ** 0.5:
            yield [
                Specimen(sprite_of(image, region), scale * len(region.mask), scale * region.box[0].stop)
                for image, region in run[:: len(run) // _MAX_SPECIMENS + 1]
            ]


def camera_kinds(tracks: Iterable[Sequence[Specimen]]) -> list[CameraKind]:
    """Group the tracks of one camera by their shape, and fit the perspective of each kind.

    Upright objects of an unusual size are left out. Others stay, because a lorry is no group of cars.
    """
    groups = defaultdict[bool, list[Specimen]](list)
    kinds = []
    for track in tracks:
        groups[bool(np.median([len(each.sprite) / each.sprite.shape[1] for each in track]) > _UPRIGHT)] += track
    for is_upright, specimens in groups.items():
        heights, rows = np.array([each[1:] for each in specimens]).T
        slope = _slope(rows, heights)
        ratios = heights / np.maximum(1, slope * rows + np.median(heights - slope * rows))
        sizes = ratios * [each.sprite[..., 3].sum() ** 0.5 / len(each.sprite) for each in specimens]
        errors = np.abs(np.log([ratios, sizes / np.median(sizes)])).max(0) * is_upright
        kept = np.flatnonzero(errors <= max(_TOLERANCE, np.median(errors))).tolist()
        kinds.append(CameraKind(specimens=[specimens[index] for index in kept], slope=slope))
    return kinds


def _slope(rows: np.ndarray, heights: np.ndarray) -> float:
    """Return the Theil-Sen estimate, from the pairs that stand at clearly different depths; 0 if there are none."""
    step = len(rows) // _FITTED + 1
    run, rise = (np.subtract.outer(each[::step], each[::step]) for each in (rows, heights))
    is_apart = run > 0.2 * np.median(heights)
    return float(np.clip(np.median(rise[is_apart] / run[is_apart]), 0, _MAX_SLOPE)) if is_apart.any() else 0.0
