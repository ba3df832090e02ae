"""Datasets that earlier programs wrote are read, trained on and extended.

``dataset_v1`` has schema version 1. ``dataset_v2`` was written by the last program with a log writer of its own: it has
shots, a rename, replaced footage, a second recipe and rejections.
"""

from __future__ import annotations

import shutil
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest
import torch

from model.methods import build_method
from tasks.dataset.catalog import list_versions, open_dataset, present_videos
from tasks.dataset.clips import JudgedClip, read_clips, record_clips
from tasks.dataset.frames import FrameReader
from tasks.dataset.publish import publish
from tasks.dataset.rejections import read_rejected, record_rejected
from tasks.dataset.vacuum import vacuum
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker
from tasks.training.data.loader import TrainingLoader
from tests.resources import make_dataset as made
from tests.tasks.dataset.test_clips import facts
from tests.tasks.support.small_footage import RECIPE, write_clip
from tests.tasks.support.training_data import tiny_experiment


@dataclass(frozen=True)
class Stored:
    """A dataset in ``tests/resources``. size: H, W, frames of a clip; seeds: of each clip's texture, by version."""

    name: str
    size: tuple[int, int, int]
    seeds: tuple[dict[str, int], ...]
    gaps: tuple[int, ...]


SHOTS = {"c_shot000": 4, "c_shot001": 5}
V1 = Stored("dataset_v1", (32, 48, 4), ({"a": 1, "b": 2}, {"a": 1, "b": 3, "c": 4}), (1, -1))
V2 = Stored(
    "dataset_v2",
    (64, 96, 6),
    (
        {"a": 1, "b": 2},
        {"a_renamed": 1, "b": 2},
        {"a_renamed": 1, "b": 3, **SHOTS},
        {"a_renamed": 1, "b": 3, **SHOTS},
    ),
    (1, -1, 2),
)


@pytest.fixture(params=[V1, V2], ids=lambda stored: stored.name)
def stored(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Stored:
    for name, value in zip(("HEIGHT", "WIDTH", "NUM_FRAMES"), request.param.size, strict=True):
        monkeypatch.setattr(made, name, value)
    return request.param


@pytest.fixture
def dataset(stored: Stored, tmp_path: Path) -> str:
    return str(shutil.copytree(Path(made.__file__).with_name(stored.name), tmp_path / "dataset"))


def test_each_version_opens_with_its_frames_and_flow(stored: Stored, dataset: str) -> None:
    assert [version.num_clips for version in list_versions(dataset)] == [len(seeds) for seeds in stored.seeds]
    for version, seeds in enumerate(stored.seeds):
        snapshot = open_dataset(dataset, version)
        assert [clip.clip for clip in snapshot.clips] == list(seeds)
        assert list_versions(dataset)[version].num_frames == snapshot.num_frames == len(seeds) * made.NUM_FRAMES
        reader = FrameReader(snapshot)
        for number in range(len(seeds)):
            pictures = made.pictures(seeds[reader.clip_name(number)])
            for gap in snapshot.gaps:
                pair = reader.read_pair(number, 2, gap) if gap < 0 else reader.read_pair(number, 1, gap)
                expected = pictures[2 if gap < 0 else 1]
                assert np.abs(pair.image.permute(1, 2, 0).numpy().astype(int) - expected).mean() < 8
                assert abs(float(pair.flow[0, 8:-8, 8:-8].median()) - gap * made.STEP_PX) < 0.1
    assert snapshot.gaps == stored.gaps


def test_it_can_be_trained_on(dataset: str) -> None:
    experiment = tiny_experiment(gaps=(1, -1))
    method = build_method(experiment.method)
    optimiser = torch.optim.SGD(method.parameters(), lr=1e-3)
    for _, batch in TrainingLoader(FrameReader(open_dataset(dataset)), method, experiment).iterate(0, 3):
        loss = method.training_loss(batch).total
        optimiser.zero_grad()
        loss.backward()
        optimiser.step()
        assert torch.isfinite(loss)


def test_it_can_be_extended(stored: Stored, dataset: str, tmp_path: Path) -> None:
    footage = write_clip(tmp_path / "new", 5, 9)
    (video,) = prepare_ingest([str(footage)], dataset, RECIPE).videos
    work = IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video)
    (replaced,) = (video for video in present_videos(dataset) if video.clip == "b")
    shards = {path.name for path in (tmp_path / "dataset" / "frames").glob("*.parquet")}

    publish(dataset, work.shards, replaced=[replaced])

    snapshot = open_dataset(dataset)
    assert {clip.clip for clip in snapshot.clips} == {*stored.seeds[-1], "new"} - {"b"}
    reader = FrameReader(snapshot)
    for number in range(len(snapshot.clips)):
        flow = reader.read_pair(number, 1, -1).flow
        assert abs(float(flow[0, 8:-8, 8:-8].median()) + made.STEP_PX) < 0.1
    assert [clip.clip for clip in open_dataset(dataset, len(stored.seeds) - 1).clips] == list(stored.seeds[-1])
    assert list_versions(dataset)[-1].num_clips == len(snapshot.clips)
    vacuum(dataset, older_than_hours=0)
    assert shards == {path.name for path in (tmp_path / "dataset" / "frames").glob("*.parquet")}


@pytest.mark.parametrize("stored", [V2], indirect=True)
def test_its_small_tables_are_read_and_extended(dataset: str) -> None:
    assert len(read_clips(dataset)) == 9  # of two recipes
    record_clips(dataset, [JudgedClip(facts=replace(facts("new", None), num_damaged=2))])
    assert Counter(read_clips(dataset)["num_damaged"].to_pylist()) == {None: 9, 2: 1}
    rejections = read_rejected(dataset)
    assert [(found.source, found.reason, found.attempts) for found in rejections] == [
        ("/footage/broken.mp4", "not_video", 1)
    ] * 2
    record_rejected(dataset, rejections[:1])
    assert [found.attempts for found in read_rejected(dataset)] == [2, 1]
