"""Calls of earlier releases keep working."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.evaluate import evaluate_model
from pipelines.ingest import ingest_footage
from pipelines.runtime import EXPERIMENTS
from tasks._legacy import settings as former
from tasks.dataset import open_dataset
from tasks.experiment import load_experiment, resolve_experiment
from tests.releases import unpack
from tests.resources.record_surface import SURFACE, surface


@pytest.fixture(autouse=True)
def _tell_again() -> None:
    former.tell.cache_clear()


def test_nothing_that_a_release_offered_is_gone() -> None:
    """After adding something: ``python -m tests.resources.record_surface``."""
    assert set(SURFACE.read_text().splitlines()) - surface() == set()


@pytest.mark.parametrize("name", sorted(former.LEGACY_SETTINGS))
def test_former_settings_are_ignored_in_a_line(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    plain = load_experiment("debug", EXPERIMENTS)
    assert load_experiment("debug", EXPERIMENTS, [f"{name}=3"]) == plain
    group, _, key = name.partition(".")
    tree = plain.model_dump(mode="json")
    assert resolve_experiment({**tree, group: {**tree[group], key: 3}}) == plain  # as in a preset of one's own
    assert (
        capsys.readouterr().err
        == f"{name} has no effect any more and can be left out: {former.LEGACY_SETTINGS[name]}\n"
    )


def test_former_options_are_accepted_in_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    told = CliRunner().invoke(app, ["train", "--experiment", "debug", "--checkpoint", "stability"])
    assert "--checkpoint has no effect any more" in told.stderr
    assert "debug learns from footage" in told.stderr  # which it goes on to say
    given: dict[str, Any] = {}
    monkeypatch.setattr(
        "pipelines.evaluate.evaluate_model", lambda **values: given.update(values) or {**NOTHING_SCORED, "notes": []}
    )
    options = ["--candidates", "--adapt-rate", "final"]
    told = CliRunner().invoke(app, ["evaluate", "--model", "m", "--benchmark", "davis16", "--root", "r", *options])
    assert told.exit_code == 0, told.output
    assert given["model"] == "m"
    assert [line.partition(" ")[0] for line in told.stderr.splitlines()] == ["--candidates", "--adapt-rate"]


NOTHING_SCORED: dict[str, Any] = {"sequences": [], "averages": [], "coverage": ""}


@pytest.mark.slow
def test_gwm_adapt_is_gwm_segment_adapt(rendered: Path, tmp_path: Path) -> None:
    then = unpack("fa3348c", tmp_path / "then")
    clip = sorted((rendered / "footage").glob("*.mp4"))[0]
    told = CliRunner().invoke(
        app,
        [
            "adapt",
            str(clip),
            "--model",
            "models:/birds/1",
            "--steps",
            "1",
            "--rate",
            "full",
            "--out",
            f"{tmp_path}/out",
        ],
        env={"GWM_HOME": str(then / "home")},
    )
    assert told.exit_code == 0, told.output
    assert "gwm adapt is deprecated: use gwm segment --adapt 1" in told.stderr
    assert "--rate has no effect any more" in told.stderr
    assert "adapted in 1 step " in told.stdout
    assert len(list((tmp_path / "out" / clip.stem / "masks").glob("*.png"))) == 6


def test_json_for_programs_has_the_keys_of_then(tmp_path: Path) -> None:
    dataset = unpack("fa3348c", tmp_path) / "dataset"
    found = json.loads(CliRunner().invoke(app, ["show", str(dataset), "--json"]).stdout)
    assert (found["num_videos"], found["num_frames"], found["history"][0]["num_clips"]) == (2, 10, 2)
    assert (found["rejected"][0]["num_sources"], found["recipes"][0]["num_frames"]) == (1, 10)
    assert sum(column["num_bytes"] for column in found["columns"]) == pytest.approx(found["num_bytes"], abs=9)
    assert {(clip["num_frames"], clip["width"], clip["shot"], clip["num_shards"]) for clip in found["clips"]} == {
        (5, 64, 0, 1)
    }


def test_half_hours_of_vacuum(tmp_path: Path) -> None:
    dataset = unpack("fa3348c", tmp_path) / "dataset"
    for name, minutes in (("young", 20), ("old", 40)):
        (dataset / "frames" / f"{name}.parquet").write_bytes(b"x")
        os.utime(dataset / "frames" / f"{name}.parquet", (time.time() - 60 * minutes,) * 2)
    told = CliRunner().invoke(app, ["vacuum", str(dataset), "--older-than", "0.5"])
    assert told.exit_code == 0, told.output
    assert told.stdout.startswith("frames/old.parquet\nremoved 1 file ")
    assert "older than 0.5 h " in told.stdout


@pytest.mark.usefixtures("prefect_server")
def test_an_ingest_takes_the_parameters_of_a_deployment_of_then(rendered: Path, tmp_path: Path) -> None:
    deployed = {"allow_empty": True, "keep_recipe": True, "prune": False, "retry": [], "max_attempts": 3}
    dataset = str(tmp_path / "dataset")
    footage = [str(rendered / "footage")]
    ingest_footage(footage, dataset, gaps="1", max_side=64, shots="off")
    (recipe,) = {video.recipe for video in open_dataset(dataset).videos}
    assert (recipe.gaps, recipe.max_side, recipe.shots) == ((1,), 64, "off")
    again = ingest_footage(sources=footage, dataset=dataset, max_rejected=None, **deployed)
    assert (again["num_skipped"], again["num_ingested"]) == (2, 0)
    with pytest.raises(ValueError, match="jpeg_quality"):
        ingest_footage(footage, dataset, jpeg_quality=101)


def test_an_evaluation_takes_the_parameters_of_then(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ValueError, match="name a model"):
        evaluate_model.fn(None, "cub", "root", adapt_steps=1, adapt_rate="final", candidates=True)
    assert len(capsys.readouterr().err.splitlines()) == 2
