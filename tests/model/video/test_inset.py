"""A still graphic around the picture of a moving camera is cut off, and an even background counts as a plate."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from model.video.background import is_featureless
from model.video.camera import CameraEstimation
from model.video.chunk import Chunk
from model.video.flow import ChunkFlow
from model.video.from_motion import find_inset
from tasks.prediction.spec import PredictorSpec

PICTURE = np.s_[40:180, 100:360]


def texture(seed, columns=400):
    noise = np.random.default_rng(seed).normal(0, 1, (224, columns, 3))
    return (128 + 400 * cv2.GaussianBlur(noise, (0, 0), 2.5)).clip(0, 255).astype(np.uint8)


def disc(time):
    return cv2.circle(np.zeros((224, 400), np.uint8), (170 + 4 * time, 90 + 2 * time), 24, 1, -1) > 0


def framed(scene_at, picture=PICTURE):
    frames = [texture(0) for _ in range(20)]
    for time, frame in enumerate(frames):
        frame[picture] = scene_at(time)[picture]
    return frames


def pan(time):
    return texture(1, 500)[:, 3 * time :][:, :400]


def bus(time):
    frame = texture(0)
    frame[80:160, 20 + 4 * time :][:, :220] = texture(1)[:80, :220]
    return frame


def inset_of(frames):
    camera = CameraEstimation().estimate(frames, 24.0)
    assert camera.is_static
    return find_inset(Chunk(images=frames, frame_rate=24.0, camera=camera, flow=ChunkFlow()))


def test_the_picture_is_found_to_the_pixel():
    assert inset_of(framed(pan)).tolist() == pytest.approx([100 / 400, 40 / 224, 360 / 400, 180 / 224])


@pytest.mark.parametrize(
    "frames",
    [
        lambda: framed(lambda time: texture(2 + time)),
        lambda: framed(pan, np.s_[150:, :]),
        lambda: framed(lambda time: np.where(disc(time)[..., None], 255, texture(0))),
        lambda: list(map(bus, range(20))),
    ],
    ids=["a pool of water", "a stream below the horizon", "an object", "a bus whose path is a rectangle"],
)
def test_what_changes_before_a_static_camera_is_no_inset(frames):
    assert inset_of(frames()) is None


@pytest.mark.slow
def test_the_masks_lie_where_the_object_is_in_the_whole_frame():
    def scene_at(time):
        return np.where(disc(time)[..., None], np.roll(texture(3), (2 * time, 4 * time), (0, 1)) // 2, pan(time))

    predictor = PredictorSpec.choose(quick=True).load().predictor
    masks = np.stack([each.mask for each in predictor.predict(framed(scene_at), 24.0)])
    truth = np.stack([disc(time) for time in range(20)])
    assert (masks & truth).sum() / (masks | truth).sum() > 0.7


@pytest.mark.parametrize(
    ("shown", "is_even"), [(np.s_[60:160, 150:250], True), (np.s_[190:], False), (np.s_[20:200, 60:340], False)]
)
def test_a_background_is_even_around_a_followed_object_but_not_above_the_ground_or_around_a_scene(shown, is_even):
    image = np.full((224, 400, 3), (20, 190, 60), np.uint8)
    image[shown] = texture(0)[shown]
    assert is_featureless(np.stack([image] * 4)) == is_even
