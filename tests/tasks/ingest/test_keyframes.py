"""Datasets with optical flow on keyframes only, as the deployments write them."""

from __future__ import annotations

import hashlib
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch

import gwm
from tasks.base.errors import DatasetError, WeightsError
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import ClipIndex, FrameReader
from tasks.dataset.recipe import Recipe
from tasks.ingest.cost import estimate_cost, read_headers
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.inspection.export import export_dataset
from tasks.inspection.preview import write_preview
from tasks.inspection.verify import verify_dataset
from tasks.registry.model_files import load_motion_model
from tasks.storage.location import location
from tasks.training.data.loader import TrainingLoader
from tasks.training.data.sampling import distinct_samples, plan_sampling
from tasks.training.loop.recorder import training_picture
from tasks.training.loop.roles import probe_clip
from tasks.watch.policies import sample_path
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.small_footage import (
    HEIGHT,
    IN_THIS_PROCESS,
    WIDTH,
    ingest_here,
    pictures,
    shard_files,
    write_clip,
)
from tests.tasks.support.training_data import tiny_experiment
from tests.video_files import write_video

DEPLOYED = RecipeRequest(keyframes=True, keep_recipe=True)
WITH_DIS = replace(DEPLOYED, estimator="dis")


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Version 0 has a camera sample of 10 frames, and version 1 also a clip of 18. Both move by 2 px per frame."""
    root = tmp_path_factory.mktemp("keyframes")
    uri = str(root / "dataset")
    sample = root / "footage" / sample_path("door", 1e9, has_event=True, minutes_per_day=10)
    sample.parent.mkdir(parents=True)
    write_video(sample, list(pictures(10, 1)))
    ingest_here(root / "footage", uri, make_recipe(WITH_DIS, uri))
    write_clip(root / "footage/clip", 18, 0)
    return ingest_here(root / "footage", uri, make_recipe(WITH_DIS, uri))


def assert_shift(flow: torch.Tensor, gap: int) -> None:
    assert flow.shape == (2, HEIGHT, WIDTH)
    assert flow.flatten(1).median(1).values.tolist() == pytest.approx([2 * gap, 0], abs=0.25)


def test_a_dense_recipe_keeps_its_json_and_hash() -> None:
    stored = (
        '{"fps":null,"max_side":null,"jpeg_quality":95,"gaps":[1,-1,2,-2],"flow_estimator":"dis",'
        '"flow_weights_sha256":null,"shots":"auto","schema_version":2}'
    )
    canonical = json.dumps(json.loads(stored), sort_keys=True, separators=(",", ":"))
    assert make_recipe() == Recipe.model_validate_json(stored)
    assert (make_recipe().model_dump_json(), make_recipe().hash()) == (
        stored,
        hashlib.sha256(canonical.encode()).hexdigest(),
    )


def test_flow_is_stored_for_keyframes_in_both_directions_and_not_for_camera_samples(
    dataset: str, tmp_path: Path
) -> None:
    snapshot = open_dataset(dataset)
    expected = {1: [0, 8, 16], -1: [1, 9, 17], 2: [0, 8], -2: [2, 10], 3: []}
    clip, sample = snapshot.clips
    export_dataset(snapshot, location(str(tmp_path)), output="frames")
    for gap, frames in expected.items():
        assert (list(clip.flow_frames(gap)), list(sample.flow_frames(gap))) == (frames, [])
        assert sorted(int(file.stem) for file in tmp_path.glob(f"Flows_gap{gap}/*/*.flo")) == frames
    for item in (item for item in gwm.load_dataset(dataset) if item["clip"] == "clip"):
        for gap, flow in item["flow"].items():
            if item["frame"] in expected[gap]:
                assert_shift(flow, gap)
            else:
                assert flow.isnan().all()
    with pytest.raises(DatasetError, match="a multiple of 8"):
        FrameReader.of_clip(snapshot.pin, clip).read_flow(0, 3, 1)


def test_it_is_verified_previewed_and_not_ingested_again(dataset: str, tmp_path: Path) -> None:
    snapshot = open_dataset(dataset)
    report = verify_dataset(snapshot, IN_THIS_PROCESS, sample="100%")
    assert (report.problems, report.num_equal) == ((), 28)
    assert b"flow over" in write_preview(snapshot, location(str(tmp_path / "page.html")), max_clips=2).read_bytes()
    sources = [video.source for video in snapshot.videos]
    for request in (DEPLOYED, RecipeRequest(), RecipeRequest(keyframes=True)):
        assert not prepare_ingest(sources, dataset, make_recipe(request, dataset)).to_ingest
    assert make_recipe(RecipeRequest(estimator="dis"), dataset) == make_recipe()
    plan = prepare_ingest(sources, str(tmp_path / "new"), make_recipe(WITH_DIS))
    cost = estimate_cost(plan, str(tmp_path / "new"), read_headers(plan.to_ingest, plan.recipe), IN_THIS_PROCESS)
    assert (cost.num_samples, cost.num_unknown) == (2, 0)


@pytest.mark.parametrize("version", [0, 1])
def test_training_reads_pairs_with_flow_in_both_directions(dataset: str, version: int) -> None:
    reader = FrameReader(open_dataset(dataset, version))
    imas = SimpleNamespace(
        reads=("image", "flow", "flow_back"),
        prepare=lambda pair: {"flow": pair.flow, "back": pair.flow_back, "gap": torch.tensor(pair.gap)},
    )
    for _, batch in TrainingLoader(reader, imas, tiny_experiment(gaps=(1, -2))).iterate(0, 4):
        torch.testing.assert_close(
            batch["flow"][:, 0].flatten(1).median(1).values.abs(), 2.0 * batch["gap"].abs(), atol=0.25, rtol=0
        )
        assert (batch["flow"] + batch["back"]).abs().median() < 0.25


def test_probes_and_pictures_use_keyframes_if_there_are_enough(dataset: str, monkeypatch: pytest.MonkeyPatch) -> None:
    reader = FrameReader(open_dataset(dataset))
    method = load_motion_model().method
    monkeypatch.setattr("tasks.training.loop.roles.FRAMES_PER_CLIP", 2)
    number = reader.number_of(open_dataset(dataset).clips[0].key)
    assert probe_clip(method, reader, number, "cpu", within=range(1, 18)).frames == (8, 16)
    assert probe_clip(method, reader, number, "cpu", within=range(1, 8)).frames == (1, 7)
    assert training_picture(method, reader) is not None


@pytest.mark.parametrize(
    ("options", "frames"),
    [({}, {0, 8, 16, 24}), ({"max_training_frames": 2}, {0, 16}), ({"reads_flow": False}, set(range(29)))],
)
def test_the_frames_that_are_sampled(options: dict, frames: set[int]) -> None:
    plan = plan_sampling(seed=0, clips=[ClipIndex(num_frames=30, flow_stride=8)], gaps=(1,), **options)
    assert {key.frame for key in distinct_samples(plan, 100)} == frames


def test_added_gaps_give_the_same_shards_as_one_ingest(dataset: str, tmp_path: Path) -> None:
    for gaps in ("2", "davis"):
        ingest_here(Path(dataset).parent / "footage/clip", str(tmp_path), make_recipe(replace(WITH_DIS, gaps=gaps)))
    assert open_dataset(str(tmp_path)).clips[0].shards[0].path in shard_files(Path(dataset))


@pytest.mark.slow
def test_raft_is_the_estimator_also_for_small_frames(tmp_path: Path) -> None:
    weights = str(shared_or_skip(SHARED / "data/optical_flow/raft-small.pth"))
    uri = str(tmp_path / "dataset")
    recipe = make_recipe(replace(DEPLOYED, weights=weights, gaps="2"), uri)
    assert (recipe.flow_estimator, recipe.max_side, recipe.flow_max_side) == ("raft-small", 854, 448)
    run_ingest(
        prepare_ingest([str(write_clip(tmp_path / "clip", 3, 0))], uri, recipe), uri, IN_THIS_PROCESS, weights=weights
    )
    assert_shift(FrameReader(open_dataset(uri)).read_flow(0, 0, 2), 2)


def test_dis_replaces_only_default_weights_that_cannot_be_downloaded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def offline(*_: object, **__: object) -> None:
        raise WeightsError("no network")

    monkeypatch.setenv("GWM_FEATURES", "auto")
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path))
    monkeypatch.setattr("tasks.weights.fetch.download", offline)
    assert make_recipe(DEPLOYED) == make_recipe(WITH_DIS)
    (message,) = caplog.messages
    assert "DIS instead of RAFT: no network" in message
    for request in (replace(DEPLOYED, estimator="raft-small"), replace(DEPLOYED, weights="missing.pth")):
        with pytest.raises(WeightsError):
            make_recipe(request)


def test_the_next_ingest_tries_the_download_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fetch = Mock(side_effect=WeightsError("no network"))
    monkeypatch.setenv("GWM_FEATURES", "auto")
    monkeypatch.setattr("tasks.ingest.recipes.fetch_weights", fetch)
    monkeypatch.setattr("tasks.ingest.recipes.build_estimator", lambda *_: SimpleNamespace(weights_sha256=None))
    clip = write_clip(tmp_path / "clip", 3, 0)
    failed, chosen = str(tmp_path / "failed"), str(tmp_path / "chosen")
    make_recipe(DEPLOYED, failed, read_only=True)
    assert not Path(failed).exists()
    ingest_here(clip, failed, make_recipe(DEPLOYED, failed))
    ingest_here(clip, chosen, make_recipe(WITH_DIS, chosen))
    assert make_recipe(DEPLOYED, failed).flow_estimator == "dis"

    fetch.side_effect = None
    for request in (DEPLOYED, RecipeRequest(), RecipeRequest(keyframes=True)):
        assert [make_recipe(request, uri).flow_estimator for uri in (failed, chosen)] == ["raft-small", "dis"]
    make_recipe(RecipeRequest(keyframes=True, estimator="dis"), failed)
    assert make_recipe(DEPLOYED, failed).flow_estimator == "dis"
