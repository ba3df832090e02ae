"""Which of the head's regions motion verifies. The features are random, and the same in all keyframes."""

from __future__ import annotations

import pickle
from functools import partial

import numpy as np
import pytest
import torch

from model.video.cues.proposals import Proposal, Proposals, added_to
from model.video.steps.proposals import _finds_more
from tests.model.video.test_moving_camera import DRIVES, PARKED, two_cars
from tests.model.video.test_objectness import square

NOTHING = 0 * DRIVES


def keyframe(*, known=NOTHING, changed=NOTHING, weak=NOTHING, confidence=0.99):
    probability = (DRIVES + PARKED).clamp(0.01, confidence)
    masks = (known.numpy() > 0, changed.numpy() > 0, weak.numpy())
    return Proposal.of(two_cars().features[0], probability, *masks, 0.0)


def verified(keyframes, earlier=()):
    """Return whether each car is added in the last keyframe."""
    mask = Proposals().verified(keyframes[-1], keyframes, earlier)
    return tuple(bool(mask[car.numpy() > 0].mean() > 0.9) for car in (DRIVES, PARKED))


@pytest.mark.parametrize("evidence", ["known", "changed"])
@pytest.mark.parametrize(("count", "is_added"), [(2, True), (1, False)])
def test_a_car_that_moves_in_two_keyframes_is_added_and_a_similar_parked_one_is_not(evidence, count, is_added):
    keyframes = [keyframe(**{evidence: DRIVES * (time < count)}) for time in range(6)]
    assert verified(keyframes) == (is_added, False)


@pytest.mark.parametrize(("count", "is_added"), [(5, True), (2, False)])
def test_weak_motion_must_last_because_parallax_passes(count, is_added):
    assert verified([keyframe(weak=0.3 * DRIVES * (time < count)) for time in range(7)]) == (is_added, False)


def test_a_region_of_which_the_head_is_unsure_stays_out():
    assert verified([keyframe(changed=DRIVES, confidence=0.7) for _ in range(4)]) == (False, False)


def test_the_memory_is_needed_only_if_it_verifies_an_object_without_a_mask():
    earlier = [keyframe(known=DRIVES).patches] * 2
    assert verified([keyframe()], earlier) == (True, False)
    paused, driving = (
        pickle.loads(pickle.dumps(partial(_finds_more, Proposals(), [(each, np.zeros(DRIVES.shape, bool))])))
        for each in (keyframe(), keyframe(known=DRIVES))
    )
    assert (paused(earlier), paused(()), driving(earlier)) == (True, False, False)


def test_a_small_object_is_added_but_not_the_rim_of_a_mask():
    small = square(80, side=3)
    assert torch.equal(added_to(square(20), square(18, top=18, side=20) + small, patch_px=4.0), small)
