"""How a trained model corrects the masks of the default pipeline."""

import torch

from model.masks.soft import WHOLE_FRAME
from model.video.cues.trained import TrainedCue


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
