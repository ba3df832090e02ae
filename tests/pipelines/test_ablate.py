"""A table of the paper as a flow: rows that run, rows that have scores, rows that fail, and the page."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import typer

from pipelines.ablate import ablate_gwm
from pipelines.commands.ablate import pairs
from pipelines.compare import SMALL_PRESETS, compare_methods, preset_of, short_name, steps_within
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import AblationError, ConfigError
from tasks.experiment.config import load_experiment
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import write_dataset

STEPS = ["optimisation.num_steps=4"]


@pytest.mark.minutes
@pytest.mark.usefixtures("prefect_server")
def test_rows_are_run_once_and_a_failed_one_does_not_lose_the_others(rendered: Path, tmp_path: Path) -> None:
    common: dict[str, Any] = {
        "root": str(rendered),
        "dataset": write_dataset(tmp_path / "dataset", num_frames=(5, 4)),
        "benchmark": "rendered",
        "experiment": "debug",
        "overrides": STEPS,
        "out": str(tmp_path / "tables"),
    }
    with pytest.raises(AblationError, match="1 of 2 rows failed: arflow") as failure:
        ablate_gwm("flow-sources", rows=["dis", "arflow"], **common)
    dis, arflow = failure.value.table
    assert dis["outcome"] == "done"
    assert arflow["outcome"].startswith("failed: ")
    assert "holds optical flow by dis, expected arflow" in arflow["outcome"]
    assert arflow["J label-free"] is None
    for file in (tmp_path / "tables").glob("flow-sources-*"):
        assert not any(str(folder) in file.read_text() for folder in (tmp_path, rendered))

    # K=3 with these settings is the training that the row dis was: read, not run.
    result = ablate_gwm("segments", rows=["k2", "k3"], json_file=str(tmp_path / "copy.json"), **common)
    assert [row["outcome"] for row in result["rows"]] == ["done", "reused"]
    assert result["rows"][1]["J label-free"] == dis["J label-free"]
    assert "J paper" not in result["rows"][0]  # nothing is published on rendered footage
    for row in result["rows"]:
        assert 0 <= row["J label-free"] <= row["J oracle per clip"] <= row["J oracle per frame"] <= 1

    document = json.loads((tmp_path / "copy.json").read_text())
    assert document == json.loads(Path(result["json"]).read_text())
    assert [row["overrides"][-1] for row in document["rows"]] == ["method.num_segments=2", "method.num_segments=3"]
    page = Path(result["page"]).read_text()
    assert all(text in page for text in ("k2</td>", "k3</td>", "reused", *document["sequences"]))
    assert page.count("<img") == 2 * 3  # the annotation and two rows, of two sequences


@pytest.mark.usefixtures("prefect_server")
def test_a_setting_that_the_table_varies_can_not_be_overridden(rendered: Path, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"table segments sets method.motion_model, method.num_segments itself"):
        ablate_gwm(
            "segments", str(rendered), benchmark="rendered", out=str(tmp_path), overrides=["method.num_segments=3"]
        )


@pytest.mark.minutes(cpu=2)
@pytest.mark.usefixtures("prefect_server")
def test_methods_are_trained_with_one_budget_and_compared_on_one_page(
    rendered: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pipelines.compare.SMALL_PRESETS", {"gwm": "debug"})
    common: dict[str, Any] = {"root": str(rendered), "benchmark": "rendered", "out": str(tmp_path / "out")}
    dataset = write_dataset(tmp_path / "dataset", num_frames=(5, 4))
    with pytest.raises(ConfigError, match="gwm will be trained: give a dataset, and either steps or minutes"):
        compare_methods(["gwm"], dataset=dataset, **common)
    model = saved_model(tmp_path / "model")
    # Of the debug preset 0.1 minutes are more steps than a test should wait for.
    monkeypatch.setattr("pipelines.compare.steps_within", lambda minutes, seconds: 3 if seconds > 0 else 0)
    trained, finished = compare_methods(["gwm", model], dataset=dataset, minutes=0.1, **common)["rows"]
    assert [(row["row"], row["outcome"]) for row in (trained, finished)] == [("gwm", "done"), (tmp_path.name, "done")]
    assert trained["training"].endswith(" min")
    assert finished["training"] is None
    again = compare_methods([model, "gwm"], dataset=dataset, steps=3, **common)
    assert [row["outcome"] for row in again["rows"]] == ["reused", "reused"]
    assert "trained for 3 steps each: gwm by preset debug" in again["notes"]
    assert Path(again["page"]).read_text().count("<img") == 2 * 3


def test_a_number_of_minutes_holds_at_least_a_step() -> None:
    assert (steps_within(10, 0.5), steps_within(0.1, 60)) == (1200, 1)


def test_methods_stand_for_presets_of_theirs() -> None:
    for method, preset in SMALL_PRESETS.items():
        assert preset_of(method) == preset
        assert load_experiment(preset, EXPERIMENTS).method.name == method
    assert (preset_of("debug"), preset_of("models:/birds/1")) == ("debug", None)


def test_models_go_by_the_training_that_made_them() -> None:
    models = [
        "/a/runs/gwm-v0/model",
        "/b/runs/amd-v0/model",
        "models:/gwm-v0/1",
        "/a/runs/same/model",
        "/b/runs/same/model",
        "gwm",
        "/c/gwm/model",
        "/c/tuned",
    ]
    names = ["gwm-v0", "amd-v0", "models:/gwm-v0/1", "same (4)", "same (5)", "gwm (6)", "gwm (7)", "tuned"]
    assert [short_name(model, models) for model in models] == names


def test_datasets_by_estimator_are_told_apart() -> None:
    assert pairs(["arflow=./a", "raft-large=s3://b/c=d"]) == {"arflow": "./a", "raft-large": "s3://b/c=d"}
    with pytest.raises(typer.BadParameter, match="expected ESTIMATOR=URI"):
        pairs(["arflow"])
