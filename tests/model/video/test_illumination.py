"""A passing cloud changes the plate, and an object does not."""

from __future__ import annotations

import numpy as np

from benchmarks.scoreboard.alterations import ALTERATIONS
from model.video.plate import RunningPlate, in_one_light

SCENE = np.random.default_rng(0).integers(120, 200, (224, 400, 3), np.uint8)
CLOUDY = np.array(ALTERATIONS["cloud"].appearance([SCENE] * 13))


def test_the_plate_follows_the_edge_of_a_shadow():
    plate = RunningPlate(SCENE)
    for frame in CLOUDY:
        plate.observe(frame)
        assert plate.deviation.mean() < 0.04  # with one exposure for the whole frame, it reaches 0.2


def test_an_object_is_not_taken_for_light():
    frame = SCENE.copy()
    frame[60:150, 100:190] //= 2
    plate = RunningPlate(SCENE)
    plate.observe(frame)
    np.testing.assert_array_equal(plate.image(), SCENE)


def test_samples_get_the_light_of_the_first():
    relit = in_one_light(CLOUDY, np.zeros(CLOUDY.shape[:3], bool))
    assert np.abs(relit.astype(int) - SCENE).mean((1, 2, 3)).max() < 5
