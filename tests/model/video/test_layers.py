"""Which proposed regions move against the scenery, in optical flow that is known in closed form."""

from __future__ import annotations

import numpy as np
import pytest
import torch

from model.video.cues.proposals import moving_layers
from model.video.flow import ChunkFlow

SIZE = (64, 112)
FPS = 24.0
FROM_CENTRE = np.indices(SIZE, np.float32)[::-1] - np.array([56, 32], np.float32)[:, None, None]
LARGE = np.s_[8:58, 10:100]
AHEAD = np.s_[26:44, 60:68]


def layers(region, scenery_px, object_px):
    """Return whether the region is large and moves, and whether it keeps its size."""
    is_object = np.zeros(SIZE, bool)
    is_object[region] = True
    noise = np.random.default_rng(0).normal(0, 0.02, (2, *SIZE))
    field = torch.from_numpy(np.where(is_object, object_px, scenery_px) + noise).float()
    flow = ChunkFlow()
    flow.extend([{1: field, -1: -field}] * 20)
    found = [moving_layers(flow, frame, FPS, is_object.astype(np.float32)) for frame in (0, 19)]
    assert not any(each[~is_object].any() for one in found for each in one)
    first, last = ([bool(each[is_object].all()) for each in one] for one in found)
    assert first == last  # the flow is chained forwards from one, and backwards from the other
    return first


def test_an_object_that_fills_the_frame_moves_if_the_scenery_around_it_does_otherwise():
    pan = np.array([0.5, 0.0])[:, None, None]
    assert layers(LARGE, pan, 0.0) == [True, False]
    assert layers(LARGE, pan, pan) == [False, False]


@pytest.mark.parametrize(
    ("expansion", "object_px", "keeps_size"),
    [
        pytest.param(0.3, 0.0, True, id="travels ahead"),
        pytest.param(0.3, 0.3 / FPS * FROM_CENTRE, False, id="zoom"),
        pytest.param(0.3, 0.6 / FPS * FROM_CENTRE, False, id="parked"),
        pytest.param(0.02, 0.0, False, id="the camera hardly moves"),
        pytest.param(-0.3, 0.0, False, id="the camera backs away"),
    ],
)
def test_an_object_moves_if_it_keeps_its_place_and_size_while_the_scenery_expands(expansion, object_px, keeps_size):
    assert layers(AHEAD, expansion / FPS * FROM_CENTRE, object_px) == [False, keeps_size]
