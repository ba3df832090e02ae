"""Bursts and time lapses, whose frames are too far apart for optical flow."""

from __future__ import annotations

import json

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.optical_flow.dis import DisEstimator
from model.video.camera import CameraMotion
from model.video.chunk import Networks, Observer
from model.video.cues.motion import MotionSegmentation
from model.video.flow import ChunkFlow, FlowConfig, batches_with_flow, flow_fails
from model.video.steps.seeds import changed_objects
from tasks.base.options import ObjectOptions
from tasks.footage import discover
from tasks.prediction import footage_clip
from tasks.registry import load_motion_model
from tasks.segmentation.runs.segment import segment
from tasks.visualisation.video import VideoWriter
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.moving_square import ColourMethod, loaded
from tests.tasks.support.predictors import in_memory

SCENE = cv2.resize(np.random.default_rng(0).integers(90, 200, (18, 32, 3), np.uint8), (256, 144), None, 0, 0, 2)


def animal_at(positions):
    """Return the frames of a static camera in which a dark ellipse is at these centres, and its masks."""
    masks = [cv2.ellipse(np.zeros((144, 256), np.uint8), at, (16, 11), 0, 0, 360, 1, -1) > 0 for at in positions]
    return [np.where(mask[..., None], np.uint8([40, 25, 15]), SCENE) for mask in masks], np.stack(masks)


def jumps(count):
    return [(30 + 67 * step % 200, 30 + 41 * step % 85) for step in range(count)]


def iou(masks, truth):
    return (masks & truth).sum((1, 2)) / (masks | truth).sum((1, 2))


@pytest.mark.parametrize(("positions", "expected"), [([(30 + 3 * t, 70) for t in range(16)], False), (jumps(16), True)])
def test_the_images_tell_stills_from_video(positions, expected):
    flow = ChunkFlow()
    for batch in batches_with_flow(animal_at(positions)[0], DisEstimator("light"), FlowConfig()):
        flow.extend(batch.flows, batch.images)
    assert flow.fails == expected


@pytest.mark.slow
def test_footage_that_gets_sparse_flow_is_no_time_lapse(monkeypatch):
    monkeypatch.setattr("model.video.cues.motion.flow_fails", lambda *_: False)  # the two tests can disagree
    frames, _ = animal_at(jumps(16))
    networks = Networks(segmenter=load_motion_model().method, flow_estimator=DisEstimator("light"))
    camera = CameraMotion.moving(frames)
    flow, _ = MotionSegmentation().segment(frames, 24.0, camera, FlowConfig(max_frame_rate=8.0), networks, Observer())
    assert not all(flow.is_computed)
    assert not flow.fails


@pytest.mark.shared
def test_waves_are_no_stills():
    clip = footage_clip(discover([str(shared_or_skip(SHARED / "cases/80_on_water/duck.mp4"))]).items[0])
    frames = [frame.image for frame in clip.read(None)]
    assert not flow_fails(frames, DisEstimator(), FlowConfig())
    assert flow_fails(frames[::6], DisEstimator(), FlowConfig())


def test_an_object_that_is_the_same_in_all_stills_is_dropped():
    frames, animal = animal_at(jumps(3))
    objects = torch.from_numpy(animal).float()
    objects[:, 120:140, 10:50] = 1  # parked
    assert np.array_equal(changed_objects(objects, frames).numpy() > 0.5, animal)


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5, 14])
def test_each_still_has_its_own_mask(count):
    frames, truth = animal_at(jumps(count))
    assert iou(np.asarray(gwm.segment(frames, quick=True).masks), truth).min() > 0.75


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "key", "text"),
    [
        ({}, "min_seconds", "--min-seconds 0.25 removed 1 short-lived object, 100 % of the foreground"),
        ({"min_size": 0.5}, "min_size", "--min-size 0.5 removed 1 small object, 100 % of the foreground"),
    ],
)
def test_what_the_filter_removes_is_reported(limits, key, text, tmp_path):
    """The square is in 4 of 24 frames at 24 frames/s."""
    frames = [SCENE.copy() // 2 for _ in range(24)]
    for index in range(9, 13):
        frames[index][40:80, 10 * index : 10 * index + 40] = (255, 0, 0)
    with VideoWriter(tmp_path / "bird.mp4", fps=24) as writer:
        for frame in frames:
            writer.write(frame)
    predictor = in_memory(loaded(ColourMethod()), limits=ObjectOptions(**limits))
    segment([str(tmp_path / "bird.mp4")], predictor, tmp_path / "out")
    record = json.loads((tmp_path / "out/bird/result.json").read_text())
    assert not record["objects"]
    assert record["removed"][key] == {"objects": 1, "fraction": pytest.approx(1, abs=0.01)}
    assert text in record["doubt"]
    assert text in (tmp_path / "out/bird/index.html").read_text()


@pytest.mark.shared
@pytest.mark.slow
@pytest.mark.parametrize("resting", [pytest.param(False, marks=pytest.mark.minutes), True])
def test_a_real_burst_has_masks_on_the_walker_and_none_where_he_was(resting, pretrained_weights):
    masks = np.asarray(gwm.segment(shared_or_skip(SHARED / "cases/27_burst/walkers3"), resting=resting).masks)
    torsos = [(397, 212), (342, 205), (298, 190)]
    covered = np.array([[mask[y - 5 : y + 5, x - 2 : x + 2].mean() for x, y in torsos] for mask in masks])
    assert np.array_equal(covered.round(1), np.eye(3))
    assert resting or not masks[0, 160:260, 420:470].any()  # where two others walk in the later stills
