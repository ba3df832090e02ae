"""RAFT's memory follows the size of the frames."""

from contextlib import nullcontext

import numpy as np
import pytest
import torch

from model.optical_flow.raft_network import volume_bytes
from tasks.base.errors import FootageError
from tasks.base.settings import Settings
from tasks.compute.shares import size_pool
from tasks.footage.frames import Frame
from tasks.ingest import rows, worker
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.rows import frame_rows
from tests.tasks.compute.test_shares import RAFT_RECIPE, RECIPE
from tests.tasks.support import passing_ball


def test_the_estimate_is_the_size_of_the_volume():
    levels = [torch.empty(1, 1, 135 >> level, 240 >> level) for level in range(4)]
    assert rows.flow_bytes(1080, 1920, RAFT_RECIPE) == pytest.approx(volume_bytes(levels), rel=0.01)
    assert rows.flow_bytes(1080, 1920, RECIPE) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("max_side", "num_actors"), [(None, 4), (640, 8)])
def test_a_pool_reserves_it(tmp_path, monkeypatch, max_side, num_actors):
    video = passing_ball.write(tmp_path / "large.mp4", [np.zeros((1080, 1920, 3), np.uint8)] * 2)
    recipe = RAFT_RECIPE.model_copy(update={"max_side": max_side})
    plan = prepare_ingest([str(video)], str(tmp_path / "dataset"), recipe)
    pod = {"CPU": 8, "memory": 32 * 2**30}
    monkeypatch.setattr(worker, "pool_session", nullcontext)
    monkeypatch.setattr(worker, "resources", lambda needs, count, settings: size_pool(needs, [pod], count, settings))
    with worker.ingest_pool(plan, 20, str(tmp_path / "dataset"), Settings(ingest_actors=None), None) as (_, share):
        assert share.num_actors == num_actors


def test_a_frame_that_cannot_fit_is_refused_with_a_size_that_does(monkeypatch):
    monkeypatch.setattr(rows, "total_memory", lambda: 24e9)
    frame = Frame(image=np.zeros((2160, 3840, 3), np.uint8), time_seconds=0.0, index=0, source_name="")
    with pytest.raises(FootageError, match=r"too_large: raft-large needs 89.2 GB .* --max-side 2560 or less"):
        next(frame_rows(None, iter([frame]), RAFT_RECIPE))
    rows.require_memory((1440, 2560), RAFT_RECIPE, "cpu")
