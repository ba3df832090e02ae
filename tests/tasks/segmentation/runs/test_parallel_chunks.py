"""A long clip that several processes segment has the masks and the ids that one process gives it."""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import gwm
from model.video.chunk import ChunkResult
from model.video.predictor import VideoPredictor
from tasks.base.settings import Settings
from tasks.compute.scheduler import PoolResult
from tasks.compute.shares import PoolResources
from tasks.footage.discovery import discover
from tasks.prediction.spec import PredictorSpec
from tasks.prediction.workers import chunk_store
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.runs.clip_run import SegmentOptions, SegmentProgress, segment_task
from tasks.segmentation.runs.segment import SegmentResult, clip_tasks, segment
from tasks.storage.location import location
from tests.model.video.staged_clips import CLIPS
from tests.tasks.segmentation.runs.test_without_model import MOVING, TRAVELLING, scene, write
from tests.tasks.support.moving_square import overlap

SHARE = PoolResources(num_actors=2, num_cpus=1, num_gpus=0)


def in_turn(workers: list[int]) -> Any:
    """Stand in for Ray: two processes take the chunks in turn."""

    def run(worker_class: Any, arguments: tuple[Any, ...], **_: object) -> Iterator[PoolResult[int]]:
        crew = [worker_class(*pickle.loads(pickle.dumps(arguments))) for _ in range(2)]
        for number in count():
            value = pickle.loads(pickle.dumps(crew[number % 2].run(number)))
            if value is None:
                return
            workers.append(number % 2)
            yield PoolResult(item=number, status="done", value=value)

    return run


def long_clip(path: Path) -> Path:
    shots = [scene(seed, num_objects=2) for seed in (MOVING, TRAVELLING)]
    return write(path, [shot.frame(time) for shot in shots for time in range(10)])


def run(video: Path, out: Path, settings: Settings | None) -> tuple[SegmentResult, list[SegmentProgress]]:
    predictor = PredictorSpec.choose(quick=True).load()
    told = list[SegmentProgress]()
    found = segment([str(video)], predictor, out, on_progress=told.append, settings=settings)
    return found, told


def require_equal(one: Path, many: Path) -> None:
    for folder in (one, many):
        assert {*np.unique(np.stack(list(read_clip_ids(folder))))} >= {0, 1, 2}
    assert np.array_equal(*(np.asarray(gwm.Masks(folder / "masks")) for folder in (one, many)))
    assert np.array_equal(*(np.stack(list(read_clip_ids(folder))) for folder in (one, many)))


@pytest.fixture
def _every_clip_is_long(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("MIN_FRAMES", "MIN_WORKERS"):
        monkeypatch.setattr(f"tasks.segmentation.runs.clip_run.{name}", 1)


@pytest.mark.slow
@pytest.mark.usefixtures("_every_clip_is_long")
def test_chunks_by_several_processes_are_those_of_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 7)
    video = long_clip(tmp_path / "fox.mp4")
    workers = list[int]()
    run(video, tmp_path / "one", None)
    monkeypatch.setattr("tasks.compute.pool.run_in_order", in_turn(workers))
    monkeypatch.setattr("tasks.compute.cluster.resources", lambda *_: SHARE)
    monkeypatch.setattr("ray.is_initialized", lambda: True)
    _, told = run(video, tmp_path / "many", Settings(ray_cpus=8))
    assert workers == [0, 1, 0, 1]  # two of each shot
    assert [now.frames_done for now in told if now.stage == "segmenting"][-1] == 20
    require_equal(tmp_path / "one/fox", tmp_path / "many/fox")


@pytest.mark.slow
def test_a_stopped_worker_loses_only_its_last_chunk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def counted(*arguments: Any, **options: Any) -> ChunkResult:
        calls.append(None)
        if len(calls) == 4:
            raise SystemExit
        return segment_chunk(*arguments, **options)

    for module in ("clips", "workers"):
        monkeypatch.setattr(f"tasks.prediction.{module}.MAX_CHUNK_FRAMES", 7)
    video = long_clip(tmp_path / "fox.mp4")
    run(video, tmp_path / "one", None)
    calls = list[None]()
    segment_chunk = VideoPredictor.segment_chunk
    monkeypatch.setattr(VideoPredictor, "segment_chunk", counted)
    loaded = PredictorSpec.choose(quick=True).load()
    (task,) = clip_tasks(discover([str(video)]).items)
    out = tmp_path / "resumed"
    with chunk_store(location(out), loaded.spec, Settings(ray_address="head:6379")) as store:
        with pytest.raises(SystemExit):
            segment_task(str(out), SegmentOptions(), loaded, task, store)
        first, _, third = sorted(out.glob(".chunks/*/*/*"))
        third.write_bytes(first.read_bytes())  # the signature is that of another file
        segment_task(str(out), SegmentOptions(), loaded, task, store)
    assert len(calls) == 4 + 2  # of four chunks
    assert not (out / ".chunks").exists()
    require_equal(tmp_path / "one/fox", out / "fox")


@pytest.mark.minutes(cpu=2)
@pytest.mark.usefixtures("_every_clip_is_long", "pretrained_weights")
def test_an_object_that_pauses_for_whole_chunks_keeps_its_mask_in_any_process(tmp_path: Path, monkeypatch) -> None:
    """The van stops in the first of three chunks."""
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 12)
    frames, truth = CLIPS["long pause"].render()
    video = write(tmp_path / "van.mp4", frames)
    workers = list[int]()
    run(video, tmp_path / "one", None)
    monkeypatch.setattr("tasks.compute.pool.run_in_order", in_turn(workers))
    monkeypatch.setattr("tasks.compute.cluster.resources", lambda *_: SHARE)
    monkeypatch.setattr("ray.is_initialized", lambda: True)
    run(video, tmp_path / "many", Settings(ray_cpus=8))
    assert workers == [0, 1, 0]
    one, many = (np.stack(list(read_clip_ids(tmp_path / name / "van"))) for name in ("one", "many"))
    assert np.array_equal(one, many)
    assert overlap(many[24:] == 1, truth[24:] == 1) > 0.85


@pytest.mark.minutes
@pytest.mark.usefixtures("_every_clip_is_long")
def test_chunks_come_from_processes_of_ray(tmp_path: Path, ray_cluster: None) -> None:
    video = long_clip(tmp_path / "fox.mp4")
    run(video, tmp_path / "one", None)
    found, _ = run(video, tmp_path / "many", Settings(ray_cpus=2))
    assert found.rejections == ()
    require_equal(tmp_path / "one/fox", tmp_path / "many/fox")
