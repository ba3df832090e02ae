"""The label-free score of a mask, on a square whose edges and motion are known."""

import numpy as np
import pytest
import torch

from model.metrics.fit import edge_contrast, explained_flow, mask_fit


def box(top, left, height=64, width=112):
    mask = torch.zeros(256, 448, dtype=torch.bool)
    mask[top : top + height, left : left + width] = True
    return mask


MOVING = box(64, 56)
PARKED = box(128, 280)
IMAGE = np.repeat(255 * (MOVING | PARKED).numpy().astype(np.uint8)[..., None], 3, 2)
FLOW = torch.stack([5.0 * MOVING + torch.linspace(0, 9, 448), torch.full((256, 448), -3.0)])


def test_the_exact_mask_explains_all_motion_and_has_the_contrast_of_its_edge():
    assert explained_flow(MOVING, FLOW) == pytest.approx(1, abs=1e-3)
    assert edge_contrast(MOVING, IMAGE) == pytest.approx(4 * 255 / (4 * 255 + 60), abs=0.005)


@pytest.mark.parametrize("wrong", [PARKED, box(60, 52, 72, 120), box(64, 56, 32)], ids=["parked", "halo", "half"])
def test_wrong_masks_score_less(wrong):
    assert mask_fit(wrong, IMAGE, FLOW) < mask_fit(MOVING, IMAGE, FLOW) - 0.2


@pytest.mark.parametrize("value", [False, True])
def test_empty_and_full_masks_score_nothing(value):
    assert mask_fit(torch.full((100, 171), value), IMAGE, FLOW) == pytest.approx(0, abs=1e-3)
    assert mask_fit(torch.full((100, 171), value), IMAGE, 0 * FLOW) == pytest.approx(0, abs=1e-3)
