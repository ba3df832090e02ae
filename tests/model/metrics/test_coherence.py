"""Feature coherence, on patches of three kinds: ground, a moving object and a parked one."""

import pytest
import torch

from model.masks.soft import WHOLE_FRAME
from model.metrics.quality import feature_coherence


def columns(start, stop):
    mask = torch.zeros(10, 40, dtype=torch.bool)
    mask[:, start:stop] = True
    return mask


MOVING = columns(0, 10)
PARKED = columns(30, 40)
WITH_SHADOW = columns(0, 14)
FEATURES = torch.stack([MOVING, PARKED, ~MOVING & ~PARKED]).float()


@pytest.mark.parametrize(
    ("mask", "expected"),
    [
        (MOVING, 1),
        (WITH_SHADOW, (100 + 40 * 39 / 199) / (140 + 160 * 40 / 199)),
        (columns(0, 9), (90 * 89 / 99) / (90 + 10 * 90 / 99)),
        (PARKED, 1),
        (columns(0, 0), 0),
        (columns(0, 40), 1),
    ],
    ids=["exact", "the teacher's", "incomplete", "parked", "empty", "full"],
)
def test_the_score_has_its_closed_form_and_ranks_the_exact_mask_above_the_teachers(mask, expected):
    assert feature_coherence(mask, FEATURES, WHOLE_FRAME) == pytest.approx(expected, abs=1e-3)
