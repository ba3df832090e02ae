"""Decides, as a camera's frames arrive, whether a trained detector may be used on them."""

from __future__ import annotations

import math

import cv2

from model.masks.resize import resize_area
from model.masks.shapes import Image
from model.methods.detector import Detector
from model.video.chunk import Networks
from model.video.familiarity import why_unsuited

UNKNOWN_SCENE = (
    "the model has not been shown to work on this scene, so the bundled real-time model runs in its place: "
    "add such footage to the model with gwm retrain"
)

_MIN_TEST_SECONDS = 1.0
_MAX_TEST_SECONDS = 30.0  # between two tests of a scene that hardly changes
_NUM_DISSENTS = 3  # consecutive tests that reverse a verdict; a switch ends all tracks, so one flash must not
_SIZE = (36, 64)
_MAX_CHANGE_LEVELS = 10.0  # the mean difference from the last tested frame


class FieldMonitor:
    """Applies the test for another field, which files get, to a camera's first frame and whenever its scene changes.

    Args:
        detector: streams may share it.
        networks: only ``default`` is used, for DINOv2.
    """

    def __init__(self, detector: Detector, networks: Networks) -> None:
        self._detector = detector
        self._networks = networks
        self._tested: Image | None = None
        self._is_known = False
        self._num_dissents = 0
        self._untested_seconds = math.inf

    def update(self, image: Image, seconds: float) -> bool:
        """Return whether the detector may be used on the next RGB frame, which follows the last by ``seconds``."""
        self._untested_seconds += seconds
        if self._untested_seconds < _MIN_TEST_SECONDS:
            return self._is_known
        small = resize_area(image, _SIZE)
        if self._is_due(small):
            is_known = why_unsuited([image], self._detector, self._networks) is None
            self._num_dissents = 0 if is_known == self._is_known else self._num_dissents + 1
            if self._tested is None or self._num_dissents == _NUM_DISSENTS:
                self._is_known = is_known
                self._num_dissents = 0
            self._tested = small.copy()
            self._untested_seconds = 0.0
        return self._is_known

    def _is_due(self, small: Image) -> bool:
        if self._tested is None or self._num_dissents or self._untested_seconds >= _MAX_TEST_SECONDS:
            return True
        return bool(cv2.absdiff(small, self._tested).mean() > _MAX_CHANGE_LEVELS)
