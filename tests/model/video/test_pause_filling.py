"""An object that pauses keeps its mask, and one that leaves does not."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from numpy.typing import NDArray

from model.video.cues.pause_filling import PauseFilling
from model.video.masks import motion_reliability
from tests.model.video.support import frame_and_mask, motion_masks


def segmented(places: list[float]) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return masks and truth of a disc whose centre is moved to the right by as many pixels in each frame."""
    clip = [frame_and_mask(time, place) for time, place in enumerate(places)]
    return motion_masks([frame for frame, _ in clip]), np.stack([mask for _, mask in clip])


@pytest.mark.slow
def test_an_object_that_stands_for_a_while_keeps_its_mask() -> None:
    masks, truth = segmented([*range(0, 24, 3), *[24.0] * 30, *range(24, 48, 3)])
    assert ((masks & truth).sum((1, 2)) / (masks | truth).sum((1, 2))).min() > 0.6


@pytest.mark.slow
def test_an_object_that_stops_at_the_border_keeps_its_mask() -> None:
    speeds = [9.0] * 9 + [6, 4, 3, 2, 1.5, 1, 0.5] + [0] * 16
    masks, truth = segmented([0, *np.cumsum(speeds).tolist()])
    assert truth[-1][:, -1].any()
    assert ((masks & truth).sum((1, 2)) / (masks | truth).sum((1, 2))).min() > 0.6


@pytest.mark.slow
def test_an_object_that_leaves_takes_its_mask_along() -> None:
    masks, truth = segmented([16.0 * time for time in range(20)])
    gone = ~truth.any((1, 2))
    assert gone.sum() > 5
    assert masks[gone].mean() < 0.01


@pytest.mark.parametrize(("least", "found"), [(0.1, [3, 4, 5, 6, 7, 8]), (0.5, [])])
def test_frames_with_much_less_than_others_are_pauses(least: float, found: list[int]) -> None:
    area = torch.ones(20)
    area[5:7] = least
    assert PauseFilling().find_pauses(area, 24.0).nonzero().flatten().tolist() == found


def test_an_approaching_object_does_not_pause() -> None:
    assert (
        not PauseFilling().find_pauses(torch.linspace(-2, 0, 40).exp(), 24.0).any()
    )  # from a seventh of its size, within 40 frames
    assert PauseFilling().find_pauses(torch.cat([torch.zeros(9), torch.ones(31)]), 24.0).sum() == 11


def test_frames_in_which_an_object_pauses_have_a_low_weight() -> None:
    area = torch.tensor([0.2, 0.2, 0.1, 0.025, 0.0, 0.0, 0.2, 0.2])
    assert motion_reliability(area).tolist() == pytest.approx([1, 1, 1, 0.5, 0, 0, 1, 1], abs=1e-5)
