"""Tells whether footage resembles what a model of the default training has learned from.

A head that was trained under water has forgotten much about other subjects, so these get the default pipeline.
A detector has never seen them, and mistakes the plants and particles of a new camera for objects. So it is used on
the cameras that it was trained on, and on others of its field only if it has been shown to hold there.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import cv2
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area
from model.masks.shapes import Image
from model.methods.base import Method
from model.methods.detector import Detector, thumbnail
from model.video.cache import segment_at, segment_image
from model.video.chunk import Networks
from model.video.masks import as_tensor

SAME_SETUP = 0.93
"""The least similarity of two views from one set-up, such as a microscope. Other places of a field stay below it."""

UNFAMILIAR = (
    "the footage resembles none that the model was trained on, so the default pipeline segmented it: "
    "add such footage to the model with gwm retrain"
)
NEW_CAMERA = (
    "the footage resembles none of the cameras that the detector was trained on, and it has not been shown to hold on "
    "others, so the default pipeline segmented it: add such footage to the model with gwm retrain"
)
UNTESTED = (
    "the camera is new to the detector, and DINOv2 is not available, so the pipeline without features segmented it: "
    "add such footage to the model with gwm retrain, or see gwm doctor about DINOv2"
)


def is_unfamiliar(images: Sequence[Image], networks: Networks) -> bool:
    """Return whether the user's model knows neither the middle, the first nor the last frame."""
    model = networks.cue
    if model is None or model._views is None or model._views.is_empty:
        return False
    for frame in dict.fromkeys((len(images) // 2, 0, len(images) - 1)):
        found = segment_image(model, images[frame], networks.cache)
        assert found.features is not None
        if model._views.resemble(found.features.movedim(1, -1)):
            return False
    return True


def why_unsuited(images: Sequence[Image], detector: Detector, networks: Networks) -> str | None:
    """Return why a detector must not segment these frames of a scene; None if it may. Its cameras need no DINOv2."""
    if any(map(detector.scenery.shows, images)):
        return None
    scenery = detector.scenery
    if not (scenery.holds_on_new_cameras or scenery.holds_on_same_setup) or detector.views.is_empty:
        return NEW_CAMERA
    default = networks.default()
    if (head := default.head() if default else None) is None:
        return UNTESTED
    views = (view_of(image, head) for image in images)
    if scenery.holds_on_new_cameras:
        return None if any(map(detector.views.resemble, views)) else UNFAMILIAR
    return None if any(detector.views.resemble(view, SAME_SETUP) for view in views) else NEW_CAMERA


def view_of(image: Image, head: Method) -> Float[Tensor, "1 rows columns c"]:
    """Return the DINOv2 tokens of a frame's thumbnail."""
    small = thumbnail(image)
    found = segment_at(head, as_tensor(small)[None], (small.shape[0], small.shape[1]), None)
    assert found.features is not None
    return found.features.movedim(1, -1)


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
