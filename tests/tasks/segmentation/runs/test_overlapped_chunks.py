"""With a ``realtime`` model, the next chunk is segmented while one is written."""

from __future__ import annotations

import threading
from pathlib import Path

import numpy as np
import pytest

from benchmarks.long_recording import traffic
from model.video import presets
from tasks.base.settings import Settings
from tasks.footage.discovery import discover
from tasks.prediction.clips import footage_clip, predict_clip
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.segmentation.runs.segment import segment
from tasks.visualisation.video import VideoWriter
from tests.tasks.support.predictors import in_memory

pytestmark = pytest.mark.slow


def test_the_ids_are_those_of_one_thread_and_an_error_stops_both(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 10)
    model = load_model(str(resolve_model("realtime", Settings())))
    video = str(tmp_path / "road.mp4")
    with VideoWriter(Path(video), fps=10) as writer:
        for frame, _ in traffic(26, 3, speed_px=14):
            writer.write(frame)
    predictor = in_memory(model, preset=presets.REALTIME, max_pixels=64 * 112)
    told = list[SegmentProgress]()
    segment([video], predictor, tmp_path / "out", on_progress=told.append)
    alone = predict_clip(predictor.predictor, footage_clip(discover([video]).items[0]))
    expected = np.stack([found.ids for _, found in alone])
    assert expected.any()
    assert np.array_equal(list(read_clip_ids(tmp_path / "out/road")), expected)
    assert (told[-1].stage, told[-1].frames_done, told[-1].share) == ("writing", 26, 1.0)

    def fail(*_: object) -> bytes:
        raise RuntimeError("the encoder broke")

    before = set(threading.enumerate())
    monkeypatch.setattr("tasks.segmentation.results.png.MaskFolder.write", fail)
    with pytest.raises(RuntimeError, match="the encoder broke"):
        segment([video], predictor, tmp_path / "full")
    assert set(threading.enumerate()) <= before
