"""What optical flow says about the teacher's tracks, on fields that are known in closed form."""

import numpy as np
import pytest

from model.masks.regions import Region
from tasks.training.detector.flow import Flow, confirms, parted

KEYFRAMES = (0, 8, 16)
GROUP = Region(20, 20, np.ones((30, 60), bool))


def flow(left_px, right_px):
    """The left and the right half of the group move down by so much."""
    vectors = np.zeros((80, 100, 2), np.float32)
    vectors[20:50, 20:50, 1] = left_px
    vectors[20:50, 50:80, 1] = right_px
    return Flow(vectors, np.ones((80, 100), bool), 2)


@pytest.mark.parametrize(
    ("speeds_px", "is_parted"),
    [([-4, -4, -5], True), ([3, 3, 3], False), ([-4, 10, -4], False), ([-4, 3, 3], False)],
    ids=["two objects", "one object", "a limb that swings", "one keyframe"],
)
def test_a_track_is_parted_only_by_a_lasting_difference(speeds_px, is_parted):
    flows = {frame: flow(3, speed) for frame, speed in zip(KEYFRAMES, speeds_px, strict=True)}
    boxes = [sorted(part.xywh for part in parts) for parts in parted(dict.fromkeys(range(20), GROUP), flows).values()]
    assert boxes == [[(20, 20, 30, 30), (50, 20, 30, 30)]] * 3 * is_parted


@pytest.mark.parametrize(
    ("flow_px", "camera_px", "expected"), [(4, 0, True), (0, 0, False), (8, 0, False), (4, 2, False)]
)
def test_a_box_is_confirmed_if_it_travels_through_the_scene_with_its_pixels(flow_px, camera_px, expected):
    boxes = {frame: np.array([20.0, 20, 80, 50]) + np.array([0, 2, 0, 2]) * (frame % 8) for frame in range(20)}
    flows = dict.fromkeys(KEYFRAMES, flow(flow_px, flow_px))
    assert confirms(boxes, flows, [np.array([0.0, camera_px])] * 20) is expected
