"""How a trained model corrects the masks of the default pipeline."""

from unittest.mock import patch

import torch

from model.masks.soft import WHOLE_FRAME
from model.methods import Things, ThingsConfig
from model.video import ProbabilitySpool
from model.video._chunk import ChunkMasks
from model.video._steps import ApplyModel, Estimate
from model.video.camera import CameraMotion
from model.video.cues.trained import TrainedCue
from model.video.tracking.multi_object import MultiObjectTracking
from tests.model.video.support import GROUND, chunk_of, context_of, networks_of


def soft(*boxes):
    mask = torch.zeros(128, 224)
    for top, left, height, width in boxes:
        mask[top : top + height, left : left + width] = 1
    return mask


CAR = (40, 40, 40, 80)
SMOKE = (40, 120, 40, 30)
AERIAL = (20, 60, 20, 4)
BIRD = (5, 200, 6, 6)


def fused(mask, found, is_sharp=False):
    return TrainedCue().fuse(mask, found, WHOLE_FRAME, is_sharp=is_sharp) > 0.5


def test_a_model_that_knows_the_object_corrects_its_extent():
    assert torch.equal(fused(soft(CAR, SMOKE), soft(CAR, AERIAL)), soft(CAR, AERIAL).bool())


def test_a_model_that_misses_what_moves_changes_nothing():
    assert torch.equal(fused(soft(CAR), soft(SMOKE)), soft(CAR).bool())
    assert not fused(soft(), soft(CAR)).any()


def test_a_model_that_also_finds_a_parked_car_erases_but_adds_nothing():
    assert torch.equal(fused(soft(CAR, SMOKE), soft(CAR, (85, 40, 40, 80))), soft(CAR).bool())


def test_background_subtraction_keeps_its_edges_and_its_small_objects():
    smaller = (41, 41, 38, 76)
    result = fused(soft(CAR, SMOKE, BIRD), soft(smaller, AERIAL), is_sharp=True)
    assert (result != soft(CAR, BIRD).bool()).sum() <= 4  # the corners


def test_scenery_does_not_count_against_a_model():
    """The spectators are four times as large as the car, and the model rightly covers none of them."""
    car, smoke, spectators = torch.zeros(3, *GROUND.shape[:2])
    car[10:40, 10:40] = 1
    smoke[10:40, 40:60] = 1
    spectators[60:100, 20:110] = 1
    chunk = chunk_of([GROUND] * 8)
    masks = ProbabilitySpool([car + smoke + spectators] * 8)
    change = ChunkMasks(camera=CameraMotion.moving(chunk.images), masks=masks, sharp_frames=frozenset(range(8)))
    with patch("model.video.cues.trained.segment_roi", return_value=car):
        networks = networks_of(cue=Things(ThingsConfig()))
        estimate = Estimate(camera=chunk.camera, coarse=car.expand(8, -1, -1), corrected=change)
        result = ApplyModel(TrainedCue(), MultiObjectTracking())(estimate, context_of(chunk, networks))
    found = result.found.masks.group(0) > 0.5
    assert found[10:40, 10:40].all()
    assert not found[:, 45:].any()
