"""What masks of much footage take: the estimate against the real thing."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from model.video import presets
from model.video.refinement import CrfRefinement
from pipelines.cli import app
from tasks.base.settings import Settings
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tasks.ingest.cost import read_headers
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.cost import SAMPLE_FRAMES, estimate_masks, start_of
from tasks.segmentation.runs.segment import clip_tasks
from tasks.segmentation.runs.segment import segment as segment_clips
from tests.tasks.segmentation.runs.test_segment import write_frames, write_video

pytestmark = pytest.mark.slow


def plan(*arguments: str | Path) -> str:
    result = CliRunner().invoke(app, list(map(str, arguments)))
    assert result.exit_code == 0, result.output
    return result.stdout


def test_a_plan_tells_what_segmenting_takes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    footage = tmp_path / "footage"
    for name, length in (("fox", 8), ("hare", 12)):
        write_video(footage / f"{name}.mp4", length)
    (footage / "broken.mp4").write_text("this is no video")
    told = plan("segment", footage, "--quick", "--plan").splitlines()
    assert told[1].startswith(f"{footage}/broken.mp4\tnot_video")
    assert told[3].split("\t") == ["2", "20", "0.013", "1"]  # clips, frames, minutes, rejected
    assert "sample:  2 of 3 videos (66.7 %), 20 frames processed" in told
    assert list(tmp_path.iterdir()) == [footage]


def test_the_estimate_is_that_of_the_results(tmp_path: Path) -> None:
    clips = clip_tasks(discover([str(write_video(tmp_path / "fox.mp4", 8))]).items)
    spec = PredictorSpec(preset=presets.TRAINED_METHOD.with_settings(refinement=CrfRefinement()))
    options = SegmentOptions()
    cost = estimate_masks(clips, read_headers(clips, options.decode), spec, options, Settings(ingest_actors=0))
    segment_clips([clips[0].source], spec.load(), tmp_path / "out")
    written = sum(file.stat().st_size for file in (tmp_path / "out/fox").rglob("*.*"))
    assert cost is not None
    assert cost.stored_bytes.expected == pytest.approx(written, rel=0.05)
    assert 0 < cost.worker_seconds.low <= cost.worker_seconds.expected


def test_masks_are_planned_by_both_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pipelines.commands.cost.estimate_masks", lambda *_: None)
    plan("plan", write_frames(tmp_path / "fox", 3), "--segment", "--json", tmp_path / "plan.json")
    planned = json.loads((tmp_path / "plan.json").read_text())
    assert (planned["totals"][0]["frames"], planned["cost"]) == (3, None)


def test_of_a_long_clip_the_start_is_taken(tmp_path: Path) -> None:
    write_video(tmp_path / "long.mp4", SAMPLE_FRAMES + 5)
    write_frames(tmp_path / "short", 3)
    long, short = discover([str(tmp_path / "long.mp4"), str(tmp_path / "short")]).items
    assert start_of(short, tmp_path) == short
    (tmp_path / "start").mkdir()
    times = [
        [frame.time_seconds for frame in iterate_frames(item)] for item in (long, start_of(long, tmp_path / "start"))
    ]
    assert times[1] == times[0][:SAMPLE_FRAMES]
