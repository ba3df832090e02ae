"""Many clips at once: how many processes are worth it, and that they write what one process writes."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import cv2
import numpy as np
import pytest
import torch

import gwm
from tasks.base.settings import Settings
from tasks.compute.shares import PoolResources
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import _Worker, map_items, should_parallelise
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.segmentation.runs.segment import SegmentResult, segment
from tests.tasks.segmentation.runs.test_without_model import MOVING, scene, write


@pytest.mark.parametrize(
    ("settings", "num_clips", "expected"),
    [
        (Settings(ray_cpus=8), 3, False),  # done before Ray has started
        (Settings(ray_cpus=2), 100, True),
        (Settings(ray_cpus=1), 100, False),
        (Settings(ray_cpus=2, device="cuda"), 100, True),
        (Settings(ray_cpus=2, ingest_actors=0), 100, False),
        (Settings(ray_cpus=2, ray_address="ray://head:10001"), 2, True),
    ],
)
def test_processes_start_where_they_are_worth_it(
    settings: Settings, num_clips: int, expected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("psutil.virtual_memory", lambda: SimpleNamespace(available=8e9))
    assert should_parallelise(PredictorSpec(), num_clips, settings) == expected


@pytest.mark.parametrize("num_gpus", [0, 0.25])
def test_a_process_uses_the_threads_that_it_reserved(num_gpus: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)  # whatever Ray says

    def used(loaded: LoadedPredictor, item: None) -> tuple[str, int, int]:
        return loaded.predictor.networks.device.type, torch.get_num_threads(), cv2.getNumThreads()

    worker = _Worker(PredictorSpec(), used, PoolResources(num_actors=4, num_cpus=3, num_gpus=num_gpus))
    assert worker.run(None) == ("cpu", 3, 3)


def test_clips_are_worked_on_here_where_no_ray_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    def too_slow(settings: Settings) -> None:
        raise RuntimeError("The current node timed out during startup")

    monkeypatch.setattr("tasks.compute.cluster._start_local", too_slow)
    monkeypatch.setattr("ray.is_initialized", lambda: False)
    done = list[tuple[int, int]]()
    assert (
        map_items(
            PredictorSpec(), [1, 2], lambda _, item: 2 * item, lambda *both: done.append(both), Settings(), limit=2
        )
        == 1
    )
    assert done == [(1, 2), (2, 4)]


@pytest.mark.slow
def test_many_processes_write_what_one_does(tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    footage.mkdir()
    for seed in range(4):
        known = scene(MOVING + seed, num_objects=1)
        write(footage / f"clip{seed}.mp4", [known.frame(time) for time in range(4)])
    (footage / "damaged.mp4").write_text("no video")
    predictor = PredictorSpec.choose(quick=True).load()
    told = list[SegmentProgress]()

    def run(out: Path, settings: Settings | None) -> SegmentResult:
        return segment([str(footage)], predictor, out, on_progress=told.append, settings=settings)

    one = run(tmp_path / "one", None)
    told.clear()
    many = run(tmp_path / "many", Settings(ray_cpus=2))
    assert [(now.stage, now.clip_number) for now in told] == [("done", number) for number in range(1, 6)]
    assert [clip.name for clip in many.clips] == [clip.name for clip in one.clips]
    assert [rejected.reason for rejected in many.rejections] == ["not_video"]
    for clip in one.clips:
        masks = [np.asarray(gwm.Masks(tmp_path / out / clip.name / "masks")) for out in ("one", "many")]
        assert np.array_equal(*masks)
    assert any(clip.mean_share for clip in one.clips)
