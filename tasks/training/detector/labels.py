"""Labels the keyframes of one window: its verified objects, and how sure each other pixel is to be background."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import chain, islice
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float, Integer, UInt8

from model.masks.boxes import Box, Boxes, boxes_of
from model.masks.regions import Region, regions_in
from model.masks.resize import resize_nearest
from model.masks.shapes import Image, Mask
from model.methods.detector import FrameDetector, tone_of
from model.video.camera import CameraMotion
from model.video.detection import BoxTrack, find_tracks
from model.video.objects import painted
from model.video.predictor import FRAME_RATE
from model.video.spool import ProbabilitySpool
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.dataset.pseudo_labels import label_file, read_pseudo_labels
from tasks.dataset.windows import Window
from tasks.storage.retries import with_retries
from tasks.training.detector import flow, tracks
from tasks.training.detector.motion import WindowMotion, read_footage
from tasks.training.detector.tracks import TrackKind, window_of

WEIGHT_UNIT = 100
"""Stands for a weight of 1 in the last plane of a keyframe."""
MAX_LABELS = 200

# weights of what is no label
_FAR_CHANGE = 0.15  # near the objects it is 0: even 0.03 teaches a long training that the missed ones are background
_CLUTTER = 2.0

_MARGIN = np.ones((9, 9), np.uint8)
_RIM = np.ones((5, 5), np.uint8)
_MAX_CUT_OUTS = 8  # of a track
_BORDER_PX = 2  # of a cut-out


class LabelledFrame(NamedTuple):
    """A labelled frame at the working size."""

    planes: UInt8[np.ndarray, "H W 8"]
    """The frame, its plate, the ids of the labels, and each pixel's weight."""
    tone: Float[np.ndarray, " 2"]
    objects: Float[np.ndarray, "n 2"]
    """The centre of each label."""
    clutter: Float[np.ndarray, "m 2"]
    """The centre of each false detection."""
    boxes: Boxes | None = None
    """Of the labels in the order of their ids, if these are not the extents of their masks."""


CutOut = UInt8[np.ndarray, "_ _ 4"]
"""RGB with an opacity."""


class Teachers(NamedTuple):
    """The keys of the teacher's pseudo-labels, and of those that a head has made for some windows."""

    teacher: str
    head: str | None = None

    def key_for(self, window: Window) -> str:
        """Return the key by which a window is labelled."""
        return self.head if self.head and with_retries(label_file(window, self.head).exists) else self.teacher


class LabelledWindow:
    """A window with the teacher's tracks, and with those of a detector once ``add_tracks`` has run it."""

    def __init__(self, window: Window, teachers: Teachers, max_pixels: int, frames: Sequence[int]) -> None:
        """``frames`` are the positions in the window that may be labelled."""
        self._frames = frames
        self.footage = read_footage(window, max_pixels)
        self._motion = WindowMotion(self.footage, frames)
        key = teachers.key_for(window)
        self._is_from_head = key == teachers.head
        self._ids = [resize_nearest(each, self.footage.size) for each in teacher_ids(window, key)]
        self.teacher = tracks.tracks_in(self._ids)
        flows = flow.read_flows(window, self.footage.size) if self.teacher else {}
        self._parts = [flow.parted(each, flows) for each in self.teacher]
        self._verified = [
            set() if parts else self._verify(track, flows)
            for track, parts in zip(self.teacher, self._parts, strict=True)
        ]
        self._is_near = tracks.near_objects(self.teacher, (), self.footage.size, len(self.footage))
        self._probabilities = ProbabilitySpool()
        self.judged = list[tuple[BoxTrack, TrackKind]]()

    def add_tracks(self, network: FrameDetector, min_size_px: float) -> None:
        """Track the objects that a network finds, and judge each; see ``kind_of``."""
        footage = self.footage
        _, self._probabilities, found = find_tracks(network, footage, MultiObjectTracking())
        self._is_near = tracks.near_objects(self.teacher, found, footage.size, len(footage))
        judge = partial(
            tracks.kind_of,
            teacher=list(map(tracks.box_path, self.teacher)),
            shifts=footage.shifts,
            is_near=self._is_near,
            changes=self._motion.changes_within,
            min_size_px=min_size_px,
        )
        self.judged = [(each, judge(each)) for each in found]

    @property
    def has_labels(self) -> bool:
        """Whether any of the teacher's objects is verified in a labelled frame."""
        return any(not verified.isdisjoint(self._frames) for verified in self._verified)

    def keyframes(self) -> list[LabelledFrame]:
        """Return the labelled frames."""
        return list(map(self._keyframe, self._frames))

    def cut_outs(self) -> list[list[CutOut]]:
        """Return views of each track of the teacher in which it is verified, whole, and touches no other."""
        views = defaultdict[int, list[CutOut]](list)
        for frame in self._frames:
            image = self.footage.frames[frame]
            for number, region in self._teacher_labels(frame):
                if region.is_inside(self.footage.size) and tracks.is_apart(region, self._ids[frame]):
                    views[number].append(cut_out(image, region))
        return [each[:: 1 + len(each) // _MAX_CUT_OUTS] for each in views.values()]

    def _verify(self, track: tracks.RegionTrack, flows: Mapping[int, flow.Flow]) -> set[int]:
        """The head finds objects by their appearance, so its tracks must also travel."""
        shifts = self.footage.shifts
        boxes = tracks.box_path(track)
        if self._is_from_head and not tracks.moves(boxes, shifts, is_alone=False):
            return set()
        follows_flow = flow.confirms(boxes, flows, shifts)
        return tracks.verified_frames(track, self._ids, shifts, follows_flow=follows_flow)

    def _teacher_labels(self, frame: int) -> Iterator[tuple[int, Region]]:
        return ((n, track[frame]) for n, track in enumerate(self.teacher) if frame in self._verified[n])

    def _keyframe(self, frame: int) -> LabelledFrame:
        image, plate = self.footage.pair(frame)
        weights = np.where(self._is_changed[frame], _FAR_CHANGE * ~self._is_near, 1.0)
        boxes = defaultdict[TrackKind, list[Box]](list)
        for track, kind in self.judged:
            boxes[kind] += [track.boxes[frame]] if frame in track.boxes else []
        for window in map(window_of, boxes["unknown"]):
            weights[window] *= weights[window] == 1
        for window in map(window_of, boxes["clutter"]):
            weights[window] = _CLUTTER
        ids = self._labels(frame, boxes["object"])
        weights[cv2.dilate(ids, _RIM) > 0] = 1
        weights[(self._ids[frame] > 0) & (ids == 0)] = 0
        return LabelledFrame(
            planes=np.dstack([image, plate, ids, np.rint(WEIGHT_UNIT * weights).astype(np.uint8)]),
            tone=tone_of(torch.from_numpy(image.copy())[None])[0].numpy(),
            objects=np.reshape([each.centre for each in regions_in(ids).values()], (-1, 2)).astype(float),
            clutter=np.reshape(boxes["clutter"], (-1, 2, 2)).mean(1),
        )

    def _labels(self, frame: int, found: Sequence[Box]) -> UInt8[np.ndarray, "H W"]:
        """The teacher's labels always stay, so that the detector cannot replace objects by their parts."""
        ids = np.zeros(self.footage.size, np.uint8)
        whole = (region for _, region in self._teacher_labels(frame))
        parts = (part for each in self._parts for part in each.get(frame, ()))
        for number, region in enumerate(islice(chain(whole, parts), MAX_LABELS), 1):
            ids[region.box][region.mask] = number
        further = [box for box in found if 2 * np.count_nonzero(ids[window_of(box)]) < ids[window_of(box)].size]
        if numbered := dict(zip(range(int(ids.max()) + 1, MAX_LABELS + 1), further, strict=False)):
            added = painted(self._probabilities.group(frame).numpy(), numbered)
            ids = np.where(ids > 0, ids, added.astype(np.uint8))
        return ids

    @cached_property
    def _is_changed(self) -> dict[int, Mask]:
        return {frame: cv2.dilate(each.view(np.uint8), _MARGIN) > 0 for frame, each in self._motion.changed.items()}


def teacher_ids(window: Window, teacher: str) -> Integer[np.ndarray, "t h w"]:
    """Return the teacher's objects. In a file without them, the connected components of its masks are tracked."""
    if (ids := read_pseudo_labels(window, teacher, "ids", is_optional=True)).size:
        return ids
    masks = ProbabilitySpool(
        torch.from_numpy(each) / 255 for each in read_pseudo_labels(window, teacher, "probabilities")
    )
    size = masks.frame_shape[1:]
    camera = CameraMotion.moving([np.zeros((*size, 3), np.uint8)] * len(masks))
    return np.stack(list(MultiObjectTracking().track(masks, camera, FRAME_RATE).ids))


def cut_out(image: Image, region: Region) -> CutOut:
    """Return the pixels of a region that keeps clear of the frame's border."""
    window = window_of(boxes_of([region])[0], _BORDER_PX)
    return np.dstack([image[window], np.pad(region.mask, _BORDER_PX) * np.uint8(255)])
