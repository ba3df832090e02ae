"""Which regions of a shot are its subject."""

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.video.camera import CameraEstimation
from model.video.cues.subject import SubjectSelection, votes
from tasks.base.errors import ConfigError, InputError
from tasks.prediction.spec import PredictorSpec
from tasks.weights.bundled import GWM_MODEL
from tests.model.video.staged_clips import CLIPS
from tests.tasks.support.tiny_models import saved_model

COUNT = 48
RATE = 24.0


def painted(*tracks):
    """Each track is its frames, its top, its left in the first frame, its side, and its step."""
    masks = torch.zeros(COUNT, 64, 160)
    for frames, top, left, side, step in tracks:
        for frame in frames:
            masks[frame, top : top + side, left + step * frame :][:, :side] = 0.9
    return masks


def followed(masks, motion=None):
    return SubjectSelection().followed(masks, masks if motion is None else motion, RATE)


def test_something_large_that_passes_briefly_is_left_out():
    subject = painted((range(COUNT), 4, 10, 12, 1))
    torch.testing.assert_close(followed(subject + painted((range(20, 30), 30, 90, 32, 1))), subject)


def test_of_two_that_last_the_one_that_moves_is_the_subject():
    subject = painted((range(COUNT), 4, 10, 12, 1))
    torch.testing.assert_close(followed(subject + painted((range(COUNT), 40, 100, 16, 0)), subject), subject)


def test_the_parts_of_a_subject_stay_also_after_it_was_hidden():
    frames = [*range(15), *range(30, COUNT)]
    parts = painted((frames, 10, 10, 20, 1), (frames, 10, 33, 8, 1))
    torch.testing.assert_close(followed(parts), parts)
    assert not followed(torch.zeros_like(parts)).any()


def test_what_is_foreground_only_for_a_while_is_outvoted():
    kinds = torch.arange(36).reshape(6, 6) // 12  # the subject, a car, the road
    features = torch.eye(3)[kinds].permute(2, 0, 1).expand(10, -1, -1, -1)
    labels = (kinds == 0).float().repeat(10, 1, 1)
    labels[:2] = (kinds < 2).float()
    assert ((votes(features, labels) > 0) == (kinds == 0)).all()


@pytest.mark.usefixtures("pretrained_weights")
@pytest.mark.parametrize(
    ("clip", "model"),
    [
        ("image", "default"),
        ("small object", "default"),
        pytest.param("long static", "default", marks=pytest.mark.minutes),
        ("static", str(GWM_MODEL)),
    ],
)
def test_the_van_is_the_one_object_with_any_camera(clip, model):
    frames, truth = CLIPS[clip].render()
    predictor = gwm.Predictor.from_pretrained(model, subject=True)
    ids = np.stack([each.ids for each in predictor.predict(frames, fps=CLIPS[clip].frame_rate)])
    assert ids.max() == 1
    assert not ids[truth == 2].any()
    assert ((ids > 0) & (truth == 1)).sum() > 0.75 * ((ids > 0) | (truth == 1)).sum()


@pytest.mark.usefixtures("pretrained_weights")
def test_a_subject_that_only_the_plate_shows_is_found():
    frames, truth = CLIPS["faint"].render()
    predictions = gwm.Predictor.from_pretrained("default", subject=True).predict(frames, fps=CLIPS["faint"].frame_rate)
    ids = np.stack([each.ids for each in predictions])
    assert ids.max() == 1
    assert ((ids > 0) & (truth > 0)).sum() > 0.25 * ((ids > 0) | (truth > 0)).sum()


@pytest.mark.parametrize(("side_px", "pan_px", "is_small"), [(16, 0, True), (48, 0, False), (16, 3, False)])
def test_a_subject_is_small_only_before_a_static_camera(side_px, pan_px, is_small):
    scenery = cv2.resize(np.random.default_rng(0).integers(0, 120, (30, 120, 3), np.uint8), (480, 120))
    frames = [scenery[:, pan_px * time :][:, :240].copy() for time in range(COUNT)]
    for time, frame in enumerate(frames):
        frame[40 : 40 + side_px, 4 * time :][:, :side_px] = 250
    assert SubjectSelection().is_small(CameraEstimation().estimate(frames, RATE), RATE) == is_small


def test_it_is_refused_where_it_cannot_work(tmp_path):
    with pytest.raises(ConfigError, match="the main subject is found by DINOv2"):
        PredictorSpec.choose(subject=True)
    with pytest.raises(InputError, match="subject does not apply to a model that runs as trained-method"):
        PredictorSpec.choose(saved_model(tmp_path), subject=True)
