"""A dataset of frames alone, by ``gwm ingest --estimator none``: every tool takes it, and AMD learns from it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from model.methods.amd import AmdConfig
from tasks.base.errors import DatasetError, InputError
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.describe import describe_dataset
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.inspection.export import export_dataset
from tasks.inspection.preview import write_preview
from tasks.inspection.verify import verify_dataset
from tasks.storage.location import location
from tasks.training.driver.train import train
from tests.tasks.support.small_footage import IN_THIS_PROCESS, ingest_here, write_clip
from tests.tasks.support.training_data import local_settings, tiny_experiment

FRAMES_ALONE = RecipeRequest(estimator="none")
AMD: dict[str, Any] = {"image_size": (64, 96), "crop_size": (64, 96), "flow_size": (64, 64), "width_divisor": 16}


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Two clips of six frames."""
    root = tmp_path_factory.mktemp("frames_alone")
    for seed in range(2):
        write_clip(root / f"footage/clip{seed}", 6, seed)
    return ingest_here(root / "footage", str(root / "dataset"), make_recipe(FRAMES_ALONE))


@pytest.mark.slow
def test_amd_learns_from_it_and_gwm_says_what_is_missing(dataset: str, tmp_path: Path) -> None:
    settings = local_settings(tmp_path)
    gwm = tiny_experiment(num_steps=2, gaps=(1,))
    recording = gwm.recording.model_copy(update={"pictures_every_steps": 1})
    amd = gwm.model_copy(update={"method": AmdConfig(**AMD), "recording": recording})
    assert train(amd, dataset, None, settings).num_steps == 2
    with pytest.raises(
        DatasetError, match=f"no optical flow.*`gwm ingest FOOTAGE --dataset {dataset} --estimator dis`"
    ):
        train(gwm, dataset, None, settings)


def test_it_is_described_shown_verified_and_exported(dataset: str, tmp_path: Path) -> None:
    snapshot = open_dataset(dataset)
    assert [(video.num_frames, video.recipe.gaps) for video in snapshot.videos] == [(6, ())] * 2
    assert describe_dataset(dataset).gaps == ()
    page = write_preview(snapshot, location(str(tmp_path / "page.html")), max_clips=2).read_bytes()
    assert page.count(b"<img") == 3  # with the wheel of colours
    assert b"flow over" not in page
    report = verify_dataset(snapshot, IN_THIS_PROCESS, sample="100%")
    assert (report.problems, report.num_compared, report.num_equal) == ((), 2, 12)
    export_dataset(snapshot, location(str(tmp_path / "export")), output="frames")
    assert len(list((tmp_path / "export").rglob("*.jpg"))) == 12


def test_optical_flow_may_follow_later_and_weights_are_refused(dataset: str, tmp_path: Path) -> None:
    (clip,) = {video.source for video in open_dataset(dataset).videos if video.clip == "clip0"}
    with_flow = make_recipe(RecipeRequest(gaps="1"))
    assert len(prepare_ingest([clip], dataset, with_flow).to_ingest) == 1
    assert make_recipe(replace(FRAMES_ALONE, keep_recipe=True), dataset).gaps == ()
    with pytest.raises(InputError, match="weights raft-things: omit them"):
        make_recipe(replace(FRAMES_ALONE, weights="raft-things"))
