"""An object keeps one id while it recedes or stands behind a bar, and tiny objects are analysed at a larger size."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest
import torch

import gwm
from model.masks.regions import components
from model.video.camera import CameraMotion
from model.video.chunk import Chunk
from model.video.cues.background_subtraction import BackgroundSubtraction
from model.video.flow import ChunkFlow
from model.video.spool import ProbabilitySpool
from model.video.tracking.atlas import nearby_groups
from model.video.tracking.detection import detect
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
    whole = detect(IMAGE, mask_of((50, 50, right, 90)), None, 0.0)
    halves = replace(
        whole,
        boxes=np.array([[50.0, 50, 75, 90], [75, 50, right, 90]]),
        scores=np.full(2, score),
        appearances=whole.appearances.repeat(2, 0),
        votes={part: (part, np.zeros((1, 1, 4))) for part in whole.parts},
    )
    assert len(tracker.without_splits(halves).boxes) == count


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


@pytest.mark.shared
@pytest.mark.minutes
@pytest.mark.xfail(strict=True, reason="the instance network cuts two of the cars into parts, which gives ten ids")
def test_five_receding_cars_get_five_or_six_ids(tmp_path):
    video = shared_or_skip(SHARED / "data/long_unlabelled/road_from_above.mp4")
    assert len(gwm.segment(video, model="realtime", out=tmp_path).objects) in (5, 6)
