"""No Ray is started for an ingest that one process finishes sooner."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch

from tasks.base.options import RecipeRequest
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.worker import is_small_job
from tasks.inspection.verify import verify_dataset
from tasks.synthetic.footage import render_footage
from tests.tasks.compute.test_shares import RAFT_RECIPE, RECIPE


@pytest.mark.slow
def test_four_short_videos_are_ingested_and_verified_without_ray(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tasks.compute.pool.ray_session", lambda _: pytest.fail("Ray was started"))
    render_footage(tmp_path, num_clips=4, num_frames=4, size=(64, 112))
    dataset = str(tmp_path / "dataset")
    settings = Settings(ingest_actors=None)
    plan = prepare_ingest([str(tmp_path / "footage")], dataset, make_recipe(RecipeRequest(estimator="none")))
    torch.set_num_threads(2)
    run_ingest(plan, dataset, settings)
    assert len(open_dataset(dataset).videos) == 4
    assert not verify_dataset(open_dataset(dataset), settings, sample="4").problems
    assert torch.get_num_threads() == 2


def test_long_footage_flow_networks_clusters_and_demanded_actors_get_ray() -> None:
    frame = 854 * 480
    local = Settings(ingest_actors=None)
    assert is_small_job([(RECIPE, 24 * frame)], local)
    assert not is_small_job([(RECIPE, 24 * frame)] * 60, local)
    assert not is_small_job([(RAFT_RECIPE, frame)], local)
    assert not is_small_job([(RECIPE, frame)], Settings(ingest_actors=None, ray_address="auto"))
    assert not is_small_job([(RECIPE, frame)], Settings(ingest_actors=2))
