"""The boxes of ``mot.txt`` against closed forms."""

import numpy as np

from model.video.tracking.steady_boxes import steady_boxes


def at_25_fps(visible):
    return steady_boxes(visible, [frame / 25 for frame in range(len(visible))])


def test_a_box_that_grows_evenly_and_one_that_bounces_stay_as_they_are():
    heights = np.random.default_rng(0).integers(0, 200, 40).tolist()
    visible = [{1: (3 * t, 5, 10 + t, 20 + 2 * t), 2: (300 + 7 * t, top, 9, 9)} for t, top in enumerate(heights)]
    assert at_25_fps(visible) == visible


def test_the_stride_of_a_pedestrian_is_averaged():
    visible = [{1: (2 * t + 3 * (t % 3), 0, 30 - 6 * (t % 3), 60)} for t in range(60)]
    assert at_25_fps(visible)[10:50] == [{1: (2 * t + 3, 0, 24, 60)} for t in range(10, 50)]


def test_a_gap_is_filled_only_where_another_object_hides_it():
    lorry = {3: (20, 0, 60, 50)}
    whole = [{1: (4 * t, 10, 10, 10), 2: (4 * t, 100, 10, 10), **lorry} for t in range(25)]
    visible = [lorry if 6 <= t < 16 else boxes for t, boxes in enumerate(whole)]
    assert at_25_fps(visible) == [{n: whole[t][n] for n in (1, *boxes)} for t, boxes in enumerate(visible)]
    assert steady_boxes(visible, [*map(float, range(25))]) == visible  # hidden for ten seconds


def test_a_photo_and_an_empty_clip():
    assert at_25_fps([{7: (1, 2, 3, 4)}]) == [{7: (1, 2, 3, 4)}]
    assert at_25_fps([{}, {}]) == [{}, {}]
