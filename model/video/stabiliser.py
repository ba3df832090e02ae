"""Causal registration: aligns each frame of a shaking camera with its background model."""

from __future__ import annotations

from collections.abc import Callable

import cv2
import numpy as np

from model.masks.shapes import Image
from model.video.background import IDENTITY
from model.video.camera import CameraEstimation, Transform, displacement_px, registration_to

_CELL_PX = 16
_STILL_PX = 0.25  # a shift that the network tolerates


class Stabiliser:
    """Estimates the transform from a reference image to each frame.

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
