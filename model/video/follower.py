"""Keeps a running plate aligned with its camera, whether that is static, shakes or moves."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import cv2
import numpy as np

from model.masks.shapes import Image
from model.video.background import IDENTITY
from model.video.camera import CameraEstimation, Transform, displacement_px, registration_to, relative
from model.video.plate import RunningPlate
from model.video.registration import CameraStep, Homography, Shift, register, transformed

_CELL_PX = 16
_STILL_PX = 0.25  # a shift that the network tolerates


class Stabiliser:
    """Causal registration: estimates the transform from a reference image to each frame of a shaking camera.

    Attributes:
        reference: the empty scene.
        transform: to the last frame.
        is_lost: whether too little of that frame supported a transform.
    """

    def __init__(self, reference: Image, camera: CameraEstimation) -> None:
        self._camera = camera
        self.transform = IDENTITY
        self.is_lost = False
        self.set_reference(reference)

    def set_reference(self, reference: Image) -> None:
        """Replace the reference with a newer image in the same position."""
        self.reference = reference
        self._register: Callable[[Image], tuple[Transform, float]] | None = None
        grey = cv2.cvtColor(reference, cv2.COLOR_RGB2GRAY)
        slopes = cv2.morphologyEx(grey, cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8))
        rows, columns = (side // _CELL_PX for side in grey.shape)
        cells = slopes.reshape(rows, _CELL_PX, columns, _CELL_PX).swapaxes(1, 2).reshape(rows, columns, -1)
        y, x = np.divmod(cells.argmax(2), _CELL_PX)
        self._edges = (y + _CELL_PX * np.arange(rows)[:, None]).ravel(), (x + _CELL_PX * np.arange(columns)).ravel()
        self._levels = reference[self._edges][:, 1].astype(np.float32)
        self._slopes = slopes[self._edges] / 2

    def update(self, image: Image) -> Transform:
        """Return the transform to a frame. If too little of the frame supports one, the last transform stays."""
        moved = np.abs(image[self._edges][:, 1] - self._levels) > _STILL_PX * self._slopes + 2
        if 4 * np.count_nonzero(moved) < moved.size:  # the strongest edges are in place, so no point needs tracking
            self.transform = IDENTITY
            self.is_lost = False
            return self.transform
        self._register = self._register or registration_to(self.reference)
        transform, support = self._register(image)
        is_displaced = displacement_px(transform, image.shape) > self._camera.max_drift * image.shape[1]
        self.is_lost = support < (self._camera.min_displaced_support if is_displaced else self._camera.min_support)
        if not self.is_lost:
            self.transform = transform
        return self.transform


_MIN_SUPPORT = 0.4  # with less, what moves may be a near object before a plain wall
_SLOW_PX = 0.9  # per frame; a slower camera has its plate warped only now and then, which keeps it sharp
_CREEP_SECONDS = 4.0  # a small drift that takes longer is a mount that settles, not a moving camera


class Alignment(NamedTuple):
    """Where a frame lies."""

    transform: Transform
    """From the plate to the frame."""
    shift: Shift


class CameraFollower:
    """Aligns the frames with the plate while the camera stays in place, and the plate with each frame while it moves.

    Warping blurs the plate, so a camera that only shakes must leave it where it is.
    """

    def __init__(self, plate: RunningPlate, image: Image, camera: CameraEstimation) -> None:
        self._plate = plate
        self._camera = camera
        self._previous = image
        self._seconds_in_place = 0.0
        self._drifting_seconds = 0.0
        self._rest_at(image)

    @property
    def is_moving(self) -> bool:
        """Whether the camera has left its position within ``CameraEstimation.min_seconds``."""
        return self.is_following or self._drifting_seconds > 0

    @property
    def is_following(self) -> bool:
        """Whether the plate is warped in every frame."""
        return self._plate.error_px is not None

    def align(self, image: Image, seconds: float, step: CameraStep | None = None) -> Alignment:
        """Take the next frame. With a ``step``, the camera is known to move, and nothing is estimated."""
        self._seconds_in_place += seconds
        self._drifting_seconds -= seconds
        if step is not None:
            self._seconds_in_place = 0.0
        alignment = self._follow(image, step) if step or self.is_following else self._stabilise(image, seconds)
        self._previous = image
        return alignment

    def _rest_at(self, reference: Image) -> None:
        self.stabiliser = Stabiliser(reference, self._camera)
        self._plate.error_px = None
        self._mean_transform = IDENTITY
        self._travel = np.eye(3)
        self._seconds_in_place = 0.0

    def _follow(self, image: Image, step: CameraStep | None) -> Alignment:
        step = step or self._register(image)
        self._plate.follow(step, image)
        self._travel = step.homography @ self._travel
        if self._is_displaced(self._travel):
            self._travel = np.eye(3)
            self._seconds_in_place = 0.0
        elif self._seconds_in_place >= self._camera.min_seconds:
            self._rest_at(self._plate.image())
        return Alignment(IDENTITY, step)

    def _stabilise(self, image: Image, seconds: float) -> Alignment:
        camera = self._camera
        rows, columns = image.shape[:2]
        before = self.stabiliser.transform
        transform = self.stabiliser.update(image)
        if self.stabiliser.is_lost and (step := self._register(image)).support > _MIN_SUPPORT:
            self._travel = step.homography @ self._travel  # parallax defeats the stabiliser, but not one step
            if self._is_displaced(self._travel):
                self._plate.follow(step._replace(homography=self._travel @ np.vstack([before, (0, 0, 1)])), image)
                return Alignment(IDENTITY, step)
        else:
            self._travel = np.eye(3)
        shift = (transform - before) @ (columns / 2, rows / 2, 1)
        rate = min(0.3, seconds / camera.min_seconds)
        self._mean_transform = self._mean_transform + rate * (transform - self._mean_transform)
        has_drifted = displacement_px(self._mean_transform, image.shape) > 2 * camera.max_drift * columns
        distance = displacement_px(transform, image.shape) / columns
        if not has_drifted and distance <= camera.max_shake:
            return Alignment(transform, shift)
        homography = np.vstack([transform, (0, 0, 1)])
        has_left = distance > camera.max_shake / 2 or self._seconds_in_place < _CREEP_SECONDS
        if has_left and displacement_px(relative(before, transform), image.shape) > _SLOW_PX:
            self._plate.follow(CameraStep(homography, 0.0), image)
            self._seconds_in_place = 0.0
        else:
            self._drifting_seconds = camera.min_seconds * has_left
            self._plate.move(homography, image)
            self._rest_at(self._plate.image())
        return Alignment(IDENTITY, shift)

    def _register(self, image: Image) -> CameraStep:
        return register(self._previous, image, self._plate.probability > 0.5)

    def _is_displaced(self, homography: Homography) -> bool:
        rows, columns = self._previous.shape[:2]
        points = np.array([(x * columns, y * rows) for x in (0.2, 0.8) for y in (0.2, 0.8)])
        distances_px = np.linalg.norm(transformed(points, homography) - points, axis=1)
        return bool(np.median(distances_px) > self._camera.max_drift * columns)
