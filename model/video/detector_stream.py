"""Runs a trained detector on frames as they arrive, without delay and in constant memory."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator

import numpy as np

from model.masks.regions import regions_in
from model.masks.resize import resize_fast
from model.masks.shapes import Image
from model.methods.detector import Detector
from model.networks.foreground_network import working_size
from model.networks.small_unet import folded
from model.video.background import IDENTITY, match_exposure, temporal_median, warp_affine
from model.video.camera import CameraEstimation, displacement_px, relative
from model.video.follower import Stabiliser
from model.video.footage import camera_image, zoomed_shift, zoomed_transform
from model.video.objects import as_detections, find_objects, painted, scores_of, track_score, within
from model.video.pacing import LIVE
from model.video.registration import Shift, register, shift_at
from model.video.streams import PacedStream, StreamFrame
from model.video.tracking.tracker import Tracker, TrackerConfig

_NUM_SAMPLES = 9
_SAMPLE_SECONDS = 1.0
_MIN_SUPPORT = 0.4  # of a camera's step; with less, water or a near object may hide a static scene
_CAMERA = CameraEstimation()


class _RecentPlate:
    """The median of the last seconds. It starts again from the frame whenever the camera has left its place."""

    def __init__(self, frame: Image) -> None:
        self._previous = camera_image(frame)
        self._zoom = np.divide(frame.shape[:2], self._previous.shape[:2])[::-1]
        self._moved_seconds_ago = np.inf
        self._start(frame)

    def _start(self, frame: Image) -> None:
        self._plate = frame
        self._samples = deque([self._plate], _NUM_SAMPLES)
        self._stabiliser = Stabiliser(self._previous, _CAMERA)
        self._age_seconds = self._sampled_at = 0.0

    @property
    def is_camera_moving(self) -> bool:
        return self._moved_seconds_ago < _CAMERA.min_seconds

    def update(self, frame: Image, seconds: float) -> tuple[Image, Shift]:
        """Return the plate for the next frame, and how the camera has displaced that frame."""
        previous = self._previous
        small = self._previous = camera_image(frame)
        before = self._stabiliser.transform
        transform = self._stabiliser.update(small)
        self._moved_seconds_ago += seconds
        step = register(previous, small) if self._stabiliser.is_lost else None
        has_left = displacement_px(transform, small.shape) > 2 * _CAMERA.max_drift * small.shape[1]
        if has_left or (step and step.support > _MIN_SUPPORT):
            self._moved_seconds_ago = 0.0
            self._start(frame)
            return frame, zoomed_shift(step or register(previous, small), self._zoom)
        view = zoomed_transform(transform, self._zoom)
        self._age_seconds += seconds
        if self._age_seconds - self._sampled_at >= _SAMPLE_SECONDS:
            self._sampled_at = self._age_seconds
            self._samples.append(warp_affine(frame, relative(view, IDENTITY), self._plate))
            self._plate = temporal_median(self._samples)
            self._stabiliser.set_reference(camera_image(self._plate))
        shift = (transform - before) @ (small.shape[1] / 2, len(small) / 2, 1)
        is_young = len(self._samples) < _NUM_SAMPLES  # it still shows the objects of its first frames
        plate = frame if is_young else match_exposure(warp_affine(self._plate, view, frame), frame)
        return plate, zoomed_shift(shift, self._zoom)


class DetectorStream(PacedStream):
    """Like ``Stream``, for a trained detector. A track is reported while its mean score exceeds the threshold.

    Args:
        detector: streams may share it.
        frame_rate: the usual number of frames per second.
        max_pixels: replaces the model's own resolution.
        min_area_fraction: an object is reported from the frame on in which it covers this fraction of the frame.
    """

    def __init__(
        self, detector: Detector, frame_rate: float, max_pixels: int | None = None, min_area_fraction: float = 0.0
    ) -> None:
        super().__init__(LIVE, frame_rate)
        self._network = folded(detector.network)
        self._threshold = float(detector.threshold)
        self._max_pixels = max_pixels or int(detector.max_pixels)
        self._min_area = min_area_fraction
        self._size = (0, 0)
        self._num_ids = 0

    def _start(self, frame: Image) -> None:
        self._size = frame.shape[:2]
        self._plate = _RecentPlate(frame)
        self._tracker = Tracker(TrackerConfig())
        self._scores = dict[int, tuple[float, float]]()
        self._ids = dict[int, int]()

    def _resize(self, image: Image) -> Image:
        return resize_fast(image, working_size(image.shape[0], image.shape[1], self._max_pixels))

    def _analyse(self, frame: Image, seconds: float) -> StreamFrame:
        if frame.shape[:2] != self._size:
            self._start(frame)
        plate, shift = self._plate.update(frame, seconds)
        (found,) = find_objects(self._network, [(frame, plate)])
        camera_px = math.inf if self._plate.is_camera_moving else math.hypot(*shift_at(np.zeros(2), shift))
        self._pacer.observe(found.foreground, camera_px)
        detections = as_detections(frame, found)
        boxes = self._tracker.update(detections, shift, seconds)
        alive = {track.number for track in self._tracker.tracks}
        self._scores = {number: each for number, each in self._scores.items() if number in alive}
        self._ids = {number: each for number, each in self._ids.items() if number in alive}
        shown = dict(enumerate(self._sure_tracks(scores_of(boxes, detections), seconds), 1))
        labels = painted(found.probability, {label: boxes[number] for label, number in shown.items()})
        objects = {}
        for label, region in sorted(regions_in(labels).items(), key=lambda item: -item[1].area):
            if shown[label] not in self._ids and region.area >= self._min_area * labels.size:
                self._ids[shown[label]] = self._num_ids = self._num_ids + 1
            if shown[label] in self._ids:
                objects[self._ids[shown[label]]] = region
        probability = within(found.probability, labels)
        return StreamFrame(
            probability=probability,
            objects=objects,
            confidence={number: float(probability[each.box][each.mask].mean()) for number, each in objects.items()},
            alive=frozenset(self._ids.values()),
            is_camera_moving=self._plate.is_camera_moving,
        )

    def _sure_tracks(self, scores: dict[int, float], seconds: float) -> Iterator[int]:
        """Add the scores of a frame, and yield those of its detected tracks that reach the threshold."""
        for number, score in scores.items():
            total, duration = self._scores.get(number, (0.0, 0.0))
            own = seconds if duration else min(seconds, self._frame_seconds)
            self._scores[number] = total + score * own, duration + own
            if score and track_score(*self._scores[number]) > self._threshold:
                yield number
