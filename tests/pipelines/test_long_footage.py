"""The notice with which ``gwm segment`` begins a long video."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.commands import long_footage
from pipelines.commands.long_footage import long_run_notice
from tasks.segmentation.runs import clip_run
from tests.tasks.support.two_squares import write_video


def test_the_commands_parse_and_keep_about_two_thousand_frames() -> None:
    inputs = ["my videos/Hof über.mp4", "https://example.org/b.mp4?token=hunter2secret"]
    notice = long_run_notice(inputs, "Hof über", 10 * 3600 * 25, "21.0 h")
    assert "hunter2secret" not in notice
    ingest, train, segment = (
        get_command(app).commands[name].make_context(name, arguments).params
        for _, name, *arguments in map(shlex.split, notice.splitlines()[1:])
    )
    assert ingest["sources"][0] == segment["inputs"][0] == inputs[0]
    assert 10 * ingest["excerpt_budget"] * 25 == 2000
    assert [ingest["dataset"]] == list(train["dataset"]) == ["Hof-ber-sample"]
    assert segment["model"] == "models:/Hof-ber@champion"


@pytest.mark.slow
def test_only_a_slow_run_on_a_long_new_video_is_announced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(clip_run, "MIN_FRAMES", 8)
    monkeypatch.setattr(long_footage, "_MIN_FRAMES", 8)
    monkeypatch.setattr(long_footage, "_MIN_SECONDS", 0)
    write_video(tmp_path / "long.mp4", 8)
    write_video(tmp_path / "short.mp4", 4)

    def told(*arguments: str) -> str:
        caplog.clear()
        result = CliRunner().invoke(app, ["segment", *arguments], env={"GWM_INGEST_ACTORS": "0"})
        assert result.exit_code == 0, result.output
        return caplog.text

    assert re.search(r"8 frames will take about [\d.]+ s(.*\n)+  gwm train", told("long.mp4", "--quick"))
    assert (tmp_path / "segmented/long/result.json").exists()
    assert "will take" not in told("long.mp4", "short.mp4", "--quick")
    assert "will take" not in told("long.mp4", "--model", "realtime", "--out", "fast")
