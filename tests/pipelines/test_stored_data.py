"""Commands on the dataset of the first release."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from pipelines.cli import app
from tests.releases import unpack


def test_show_gives_json_for_programs(tmp_path: Path) -> None:
    dataset = unpack("fa3348c", tmp_path) / "dataset"
    found = json.loads(CliRunner().invoke(app, ["show", "--dataset", str(dataset), "--json"]).stdout)
    assert (found["version"]["num_videos"], found["version"]["num_frames"], found["history"][0]["clips"]) == (2, 10, 2)
    assert (found["rejected"][0]["sources"], found["recipes"][0]["frames"]) == (1, 10)
    assert sum(column["bytes"] for column in found["columns"]) == pytest.approx(found["num_bytes"], abs=9)
    assert {(clip["frames"], clip["size"]) for clip in found["clips"]} == {(5, "64x40")}


def test_half_hours_of_vacuum(tmp_path: Path) -> None:
    dataset = unpack("fa3348c", tmp_path) / "dataset"
    for name, minutes in (("young", 20), ("old", 40)):
        (dataset / "frames" / f"{name}.parquet").write_bytes(b"x")
        os.utime(dataset / "frames" / f"{name}.parquet", (time.time() - 60 * minutes,) * 2)
    told = CliRunner().invoke(app, ["vacuum", "--dataset", str(dataset), "--older-than", "0.5"])
    assert told.exit_code == 0, told.output
    assert told.stdout.startswith("frames/old.parquet\nremoved 1 file ")
    assert "older than 0.5 h " in told.stdout
