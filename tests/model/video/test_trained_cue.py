"""How a trained model corrects the masks of the default pipeline."""

import torch

from model.video.cues.trained import TrainedCue


def soft(*boxes):
    mask = torch.zeros(128, 224)
    for top, left, height, width in boxes:
        mask[top : top + height, left : left + width] = 1
    return mask


CAR = (40, 40, 40, 80)
SMOKE = (40, 120, 40, 30)
AERIAL = (20, 60, 20, 4)


def fused(mask, found):
    return TrainedCue().fuse(mask, found) > 0.5


def test_a_model_that_knows_the_object_corrects_its_extent():
    assert torch.equal(fused(soft(CAR, SMOKE), soft(CAR, AERIAL)), soft(CAR, AERIAL).bool())


def test_a_model_that_misses_what_moves_changes_nothing():
    assert torch.equal(fused(soft(CAR), soft(SMOKE)), soft(CAR).bool())
    assert not fused(soft(), soft(CAR)).any()


def test_a_model_that_also_finds_a_parked_car_erases_but_adds_nothing():
    assert torch.equal(fused(soft(CAR, SMOKE), soft(CAR, (85, 40, 40, 80))), soft(CAR).bool())
