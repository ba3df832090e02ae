"""Change over local noise marks a faint object, but neither light, noise, specks nor the camera's motion."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from benchmarks.new_field import film
from model.masks.resize import resize_nearest
from model.types import CLEAR_CHANGE, QUIET_CHANGE
from model.video.camera import CameraEstimation
from model.video.change import changes_in
from tests.shared import SHARED, shared_or_skip

RATE = 25.0
MIDDLE = 20


def filmed(*, pan_px=0, flicker=0.0, speck=False):
    """Return 40 frames in which a disc of 12 grey levels crosses a texture, and its mask at half the size."""
    rng = np.random.default_rng(0)
    texture = 110 + 150 * cv2.GaussianBlur(rng.normal(0, 1, (224, 600)), (0, 0), 3)
    frames = []
    for time in range(40):
        light = np.exp(flicker * cv2.resize(rng.normal(0, 1, (4, 7)), (400, 224), interpolation=cv2.INTER_CUBIC))
        image = texture[:, pan_px * time :][:, :400, None] * np.ones(3)
        disc = cv2.circle(np.zeros((224, 400)), (140 + 3 * time, 100), 14, 1, -1)
        image = (image + disc[..., None] * (12, 0, -12)) * light[..., None] + rng.normal(0, 2, (224, 400, 3))
        if speck and time == MIDDLE:
            image[180:190, 50:60] = 255
        frames.append(image.clip(0, 255).astype(np.uint8))
    return frames, cv2.circle(np.zeros((112, 200), np.uint8), (100, 50), 7, 1, -1)


@pytest.mark.parametrize("nuisance", [{}, {"pan_px": 2}, {"flicker": 0.08}, {"speck": True}], ids=str)
def test_only_the_object_changes(nuisance):
    frames, disc = filmed(**nuisance)
    (change,) = changes_in(frames, [MIDDLE], RATE)
    elsewhere = change[cv2.dilate(disc, np.ones((11, 11))) == 0]
    assert (change[disc > 0] > CLEAR_CHANGE).mean() > 0.4
    assert (elsewhere < QUIET_CHANGE).mean() > 0.85
    assert (elsewhere > CLEAR_CHANGE).mean() < 0.001


@pytest.mark.shared
def test_before_a_turning_camera_slow_beetles_change_and_the_border_does_not():
    shared_or_skip(SHARED / "data/nothing_moves")
    frames, ids = zip(*film(1), strict=True)
    (change,) = changes_in(frames, [8], RATE)
    beetles = resize_nearest(ids[8], change.shape)
    assert (change[beetles > 0] > CLEAR_CHANGE).mean() > 0.2
    assert change[cv2.dilate(beetles, np.ones((21, 21))) == 0].max() < CLEAR_CHANGE


def test_a_camera_in_flickering_light_is_static():
    (stretch,) = CameraEstimation().estimate(filmed(flicker=0.15)[0], RATE).stretches
    assert stretch.is_static
