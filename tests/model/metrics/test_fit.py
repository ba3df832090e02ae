"""The label-free score of a mask, on a square whose edges are known."""

import numpy as np
import pytest
import torch

from model.metrics.quality import edge_contrast


def box(top, left, height=64, width=112):
    mask = torch.zeros(256, 448, dtype=torch.bool)
    mask[top : top + height, left : left + width] = True
    return mask


MOVING = box(64, 56)
PARKED = box(128, 280)
IMAGE = np.repeat(255 * (MOVING | PARKED).numpy().astype(np.uint8)[..., None], 3, 2)


def test_the_exact_mask_has_the_contrast_of_its_edge():
    assert edge_contrast(MOVING, IMAGE) == pytest.approx(4 * 255 / (4 * 255 + 60), abs=0.005)


@pytest.mark.parametrize("wrong", [box(60, 52, 72, 120), box(64, 56, 32)], ids=["halo", "half"])
def test_wrong_masks_score_less(wrong):
    assert edge_contrast(wrong, IMAGE) < edge_contrast(MOVING, IMAGE) - 0.2


@pytest.mark.parametrize("value", [False, True])
def test_empty_and_full_masks_score_nothing(value):
    assert edge_contrast(torch.full((100, 171), value), IMAGE) == pytest.approx(0, abs=1e-3)
