"""An object that refinement erases, except for a speck, is removed like any other that is too small."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest
import torch

from model.video.predictor import VideoPredictor, find_remnants
from model.video.refinement import CrfRefinement
from tests.model.video.support import predictor_of
from tests.tasks.support.moving_square import square_clip


@pytest.mark.parametrize(
    ("coarse_px", "refined_px", "min_area_fraction", "is_remnant"),
    [
        (400, 1, 0.001, True),
        (400, 1, 0.0, False),  # the filter is off
        (400, 40, 0.001, False),  # still above the limit
        (20, 30, 0.001, False),  # small, but refinement kept most of it
        (9, 1, 0.001, False),  # the filter let it pass for its size in other frames
    ],
)
def test_only_what_fell_far_below_the_limit_is_a_remnant(coarse_px, refined_px, min_area_fraction, is_remnant):
    coarse = np.zeros((100, 100), np.uint8)
    refined = np.zeros((200, 200), np.uint8)
    coarse[50:] = refined[100:] = 1
    coarse.flat[:coarse_px] = refined.flat[:refined_px] = 2
    remnants = find_remnants(refined, coarse, min_area_fraction)
    assert np.array_equal(remnants, refined == 2) if is_remnant else remnants is None


def test_the_predictor_leaves_no_object_of_one_pixel(monkeypatch):
    def one_pixel(self, image, soft, network):
        refined = torch.zeros(soft.shape)
        refined.view(-1)[soft.argmax()] = 1
        return refined

    monkeypatch.setattr(CrfRefinement, "refine", one_pixel)
    plain = predictor_of()
    limits = replace(plain.config.track_filter, min_area_fraction=0.001)
    predictor = VideoPredictor(
        replace(plain.config.with_settings(refinement=CrfRefinement()), track_filter=limits), plain.networks
    )
    for found in predictor.predict(square_clip(2)[0]):
        assert found.confidence
        assert not any(each.any() for each in (found.ids, found.mask, found.probability))
