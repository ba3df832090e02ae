"""An object has one id while it recedes, bounces or is partly hidden, and tiny ones are analysed at a larger size."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import numpy as np
import pytest
import torch

import gwm
from model.masks.regions import components
from model.video.camera import CameraEstimation, CameraMotion
from model.video.chunk import Chunk
from model.video.cues.background_subtraction import BackgroundSubtraction
from model.video.cues.in_place import bodies, may_turn, turning
from model.video.flow import ChunkFlow
from model.video.spool import ProbabilitySpool
from model.video.tracking.atlas import nearby_groups
from model.video.tracking.detection import detect
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking
from model.video.tracking.parts import parts_of
from model.video.tracking.shadows import shadows
from model.video.tracking.tracker import Tracker, TrackerConfig
from tests.shared import SHARED, shared_or_skip

IMAGE = np.zeros((224, 400, 3), np.uint8)


def mask_of(*boxes):
    mask = np.zeros(IMAGE.shape[:2], bool)
    for left, top, right, bottom in boxes:
        mask[top:bottom, left:right] = True
    return mask


@pytest.mark.parametrize(
    ("right", "score", "count"), [(96, 0.6, 1), (120, 0.6, 2), (96, 0.8, 2)], ids=["recedes", "grows", "sure"]
)
def test_a_single_object_splits_only_if_it_grows_or_the_detector_is_sure(right, score, count):
    tracker = Tracker(TrackerConfig())
    for _ in range(5):
        tracker.update(detect(IMAGE, mask_of((50, 50, 100, 90)), None, 0.0), np.zeros(2), 0.1)
    assert len(tracker.without_splits(in_parts((50, 50, right, 90), score)).boxes) == count


@pytest.mark.parametrize(("bottom", "count"), [(90, 1), (110, 2)], ids=["enters", "another one beside it"])
def test_an_object_that_enters_may_grow_only_away_from_the_border(bottom, count):
    tracker = Tracker(TrackerConfig())
    tracker.update(detect(IMAGE, mask_of((0, 50, 20, 90)), None, 0.0), np.zeros(2), 0.1)
    assert len(tracker.without_splits(in_parts((0, 50, 90, bottom), 0.6)).boxes) == count


def test_a_crowd_that_enters_is_not_joined():
    tracker = Tracker(TrackerConfig())
    tracker.update(detect(IMAGE, mask_of((0, 50, 20, 90)), None, 0.0), np.zeros(2), 0.1)
    assert len(tracker.without_splits(in_parts((0, 50, 160, 90), 0.6, count=8)).boxes) == 8


def in_parts(box, score, count=2):
    """Return detections side by side on one component."""
    left, top, right, bottom = box
    whole = detect(IMAGE, mask_of(box), None, 0.0)
    return replace(
        whole,
        boxes=np.array([[start, top, stop, bottom] for start, stop in pairwise(np.linspace(left, right, count + 1))]),
        scores=np.full(count, score),
        appearances=whole.appearances.repeat(count, 0),
        votes={part: (part, np.zeros((1, 1, 4))) for part in whole.parts},
    )


@pytest.mark.parametrize(
    ("other", "count"), [((50, 105, 90, 150), 1), ((115, 30, 155, 80), 2)], ids=["below", "beside"]
)
def test_a_thick_bar_does_not_part_an_object(other, count):
    assert len(nearby_groups(components(mask_of((50, 30, 90, 80), other), 1)[1])) == count


@pytest.mark.parametrize(("side_px", "size"), [(8, (448, 800)), (20, None), (0, None)])
def test_a_moving_camera_zooms_only_for_tiny_objects(side_px, size):
    images = [np.zeros((448, 800, 3), np.uint8)]
    chunk = Chunk(images=images, frame_rate=25.0, camera=CameraMotion.moving([IMAGE]), flow=ChunkFlow())
    masks = ProbabilitySpool([torch.from_numpy(mask_of((0, 0, side_px, side_px))).float()])
    camera = BackgroundSubtraction().zoomed_camera(chunk, masks)
    assert (camera and camera.stretches[0].images[0].shape[:2]) == size


def test_a_ball_that_flies_farther_than_its_size_and_bounces_keeps_its_id():
    times = np.arange(40)
    places = zip(20 + np.abs(22 * times % 660 - 330), 200 - (150 * np.abs(np.sin(times / 5))).astype(int), strict=True)
    detections = [detect(IMAGE, mask_of((x, y, x + 10, y + 10)), None, 0.0) for x, y in places]
    frames = MultiObjectTracking().track_boxes(detections, [np.zeros(2)] * 40, 30.0, range(40))
    assert [list(sure) for sure, _ in frames] == [list(frames[0][0])] * 40
    assert len(frames[0][0]) == 1


def ids_of(*boxes):
    return np.max([number * mask_of(box) for number, box in enumerate(boxes, 1)], 0).astype(np.uint16)


ALIKE = {1: np.array([1.0, 0]), 2: np.array([1.0, 0])}
UNLIKE = {1: np.array([1.0, 0]), 2: np.array([0, 1.0])}


@pytest.mark.parametrize(
    ("second", "embeddings", "count"),
    [
        pytest.param(lambda x: (x + 20, 50, x + 40, 70), UNLIKE, 1, id="unlike"),
        pytest.param(lambda x: (x + 20, 55, x + 80, 65), ALIKE, 1, id="another shape"),
        pytest.param(lambda x: (x + 20, 50, x + 50, 80), ALIKE, 0, id="two of a kind"),
        pytest.param(lambda x: (x + 30, 50, x + 50, 70), UNLIKE, 0, id="apart"),
        pytest.param(lambda x: (x + 20, 35 + x // 8, x + 40, 55 + x // 8), UNLIKE, 0, id="slides"),
    ],
)
def test_parts_that_touch_and_move_as_one_are_joined(second, embeddings, count):
    frames = [ids_of((x, 50, x + 20, 70), second(x)) for x in range(10, 250, 10)]
    assert len(list(parts_of(frames, embeddings))) == count


@pytest.mark.parametrize(("right", "parts"), [(140, [(2, 1)]), (200, [])], ids=["behind a tree", "a second dog"])
def test_a_look_alike_is_a_part_only_if_the_whole_does_not_grow(right, parts):
    frames = [ids_of((50, 50, 140, 90))] * 10 + [ids_of((50, 50, 90, 90), (110, 50, right, 90))] * 6
    assert list(parts_of(frames, ALIKE)) == parts


@pytest.mark.parametrize(("gap_px", "count"), [(0, 1), (20, 0)])
def test_a_track_continues_one_that_ends_beside_it(gap_px, count):
    tail, body, none = (50, 60, 80, 70), (80 + gap_px, 40, 130, 90), (0, 0, 0, 0)
    frames = [ids_of(tail, none)] * 7 + [ids_of(tail, body)] * 2 + [ids_of(none, body)] * 7
    assert len(list(parts_of(frames, ALIKE))) == count


def test_a_track_that_darkens_the_ground_is_a_shadow_and_one_that_hides_it_is_not():
    rng = np.random.default_rng(0)
    ground = rng.uniform(100, 160, IMAGE.shape)
    coat = rng.uniform(30, 50, IMAGE.shape)
    ids = np.array([ids_of((x, 40, x + 25, 90), (x, 90, x + 25, 140)) for x in range(10, 350, 14)])
    images = [np.choose(each[..., None], [ground, np.roll(coat, 14 * t, 1), ground / 3]) for t, each in enumerate(ids)]
    camera = CameraEstimation().estimate([each.astype(np.uint8) for each in images], 12.0)
    assert list(shadows(ChunkTracks(ids=ids, confidence={1: 1.0, 2: 1.0}, embeddings={}), camera)) == [2]


@pytest.mark.shared
@pytest.mark.minutes
def test_five_receding_cars_get_five_or_six_ids(tmp_path):
    video = shared_or_skip(SHARED / "data/long_unlabelled/road_from_above.mp4")
    assert len(gwm.segment(video, model="realtime", out=tmp_path).objects) in (5, 6)


@pytest.mark.parametrize(
    ("columns", "speeds", "count"),
    [
        pytest.param([slice(40, 70)] * 10, [1] * 10, 1, id="turntable"),
        pytest.param([slice(40, 70)] * 10, [1, -1] * 5, 0, id="leaves"),
        pytest.param([slice(0, 112)] * 10, [1] * 10, 0, id="river"),
        pytest.param([slice(40, 70), slice(40, 70), slice(0)] * 4, [1] * 12, 0, id="path"),
    ],
)
def test_only_a_bounded_region_that_always_moves_one_way_turns_in_place(columns, speeds, count):
    motion = np.zeros((len(speeds), 64, 112), np.float32)
    flow = ChunkFlow()
    for mask, span, speed in zip(motion, columns, speeds, strict=True):
        mask[15:50, span] = 1
        flow.extend([{1: torch.full((2, 64, 112), float(speed))}])
    assert len(list(turning(motion, flow))) == count


@pytest.mark.parametrize(
    ("columns", "speeds", "expected"),
    [
        pytest.param([slice(40, 70)] * 10, [0.3] * 10, True, id="turntable"),
        pytest.param([slice(40, 70)] * 10, [1, -1] * 5, False, id="leaves"),
        pytest.param([slice(0, 112)] * 10, [1] * 10, False, id="river"),
        pytest.param([slice(40, 70), slice(40, 70), slice(0)] * 4, [1] * 12, False, id="path"),
        pytest.param([slice(40, 70)] * 12, [1, 0.2, 3] * 4, False, id="road"),
        pytest.param([], [], False, id="no flow"),
    ],
)
def test_the_flow_alone_tells_whether_something_may_turn(columns, speeds, expected):
    flow = ChunkFlow()
    gaps = [1 + index % 2 for index in range(len(speeds))]
    for span, speed, gap in zip(columns, speeds, gaps, strict=True):
        field = torch.zeros(2, 64, 112)
        field[0, 15:50, span] = speed * gap
        flow.extend([{1: field}])
    assert may_turn(flow, np.cumsum([0, *gaps]).tolist()) == expected


@pytest.mark.parametrize(("side_px", "num_bodies", "num_unread"), [(40, 1, 0), (10, 0, 2)])
def test_keyframes_are_read_only_while_they_may_show_a_body(side_px, num_bodies, num_unread):
    body = np.zeros((64, 112), bool)
    body[10 : 10 + side_px, 30 : 30 + side_px] = True
    seeds = np.zeros((8, 64, 112), bool)
    seeds[::2, 10:20, 30:50] = True
    keyframes = iter([body] * 3)
    assert len(list(bodies(keyframes, seeds, lambda mask: 1))) == num_bodies
    assert len(list(keyframes)) == num_unread
