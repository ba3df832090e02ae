"""The steps of the training flows that earlier releases offered, called by their old names."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import typer
from prefect import flow
from typer.testing import CliRunner

from pipelines import challenger, request, resume, retrain, train
from pipelines.commands.data import DatasetArgument
from pipelines.runtime import load_settings, servers
from tasks.dataset import publish
from tasks.promotion import Decision, read_decisions
from tasks.registry import find_alias
from tasks.training import pin_datasets
from tasks.training.driver import _train
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import GAPS, write_clip, write_dataset

EVERY_MODEL_WINS = patch("tasks.promotion._ledger.decide", lambda *_: Decision(promote=True, reason="any"))
SHORT = ["optimisation.num_steps=2"]


def in_a_flow(test: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(test)
    def run(**fixtures: Any) -> None:
        flow(lambda: test(**fixtures), name="steps")()

    return run


@pytest.fixture
def dataset(tmp_path: Path) -> str:
    return write_dataset(tmp_path / "dataset", num_frames=(4,) * 6)


def test_the_dataset_argument_is_positional() -> None:
    app = typer.Typer()

    @app.command()
    def show(dataset: DatasetArgument) -> None:
        print(dataset)

    assert CliRunner().invoke(app, ["cats"]).output == "cats\n"


def test_the_preset_and_the_initial_model_of_a_challenger(dataset: str, tmp_path: Path) -> None:
    champion = saved_model(tmp_path / "champion")  # a U-Net with two base channels, of no preset
    assert challenger.choose_experiment.fn("realtime", dataset, 0, []) == "realtime"
    assert challenger.choose_experiment.fn(champion, dataset, 0, []).startswith("gwm")
    assert challenger.choose_initial_model.fn(champion, "gwm_unet", ["method.base_channels=2"], dataset, 0) == champion
    assert challenger.choose_initial_model.fn(champion, "gwm_unet", ["method.base_channels=4"], dataset, 0) is None
    assert retrain.find_start.fn(champion, "gwm_unet", []) == champion
    assert retrain.find_start.fn(champion, "amd", []) is None
    assert not challenger.needs_camera_model.fn(champion, dataset, 0, [])
    assert challenger.camera_overrides([*SHORT, "method.base_channels=2"]) == SHORT
    assert challenger.training_id_prefix("cats") == "retrain-d936608baaac-"


def test_a_call_is_configured_by_its_preset_and_overrides(dataset: str) -> None:
    pins = pin_datasets([(dataset, 0)])
    config = resume.configure("debug", SHORT, pins, None)
    assert (config.name, config.optimisation.num_steps) == ("debug", 2)
    stages = resume.training_stages("gwm_refined", SHORT, pins, None)
    assert [stage.refinement.enabled for stage in stages] == [False, True]
    assert resume.Versions == list[tuple[str, int | None]]


@pytest.mark.usefixtures("prefect_server")
@in_a_flow
def test_an_interrupted_training_keeps_its_dataset_version(dataset: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    def interrupted(**fields: Any) -> None:
        wanted = train.TrainingRequest(datasets=[(dataset, 0)], **fields)
        with pytest.raises(KeyboardInterrupt):
            _train.train_stages(request.resolve(wanted, load_settings()), load_settings(), None, None)

    model = train.run_training("debug", SHORT, dataset, 0, None, None, "finished")["model"]
    longer = ["optimisation.num_steps=3"]
    refinement = ["refinement.step_share=0.02"]
    monkeypatch.setattr(_train, "_publish_model", interrupt)
    interrupted(preset="debug", overrides=longer)
    interrupted(refined_model=model, overrides=refinement)
    interrupted(preset="debug", overrides=longer, retraining=retrain.Retraining(name="cats"))
    publish(dataset, write_clip(Path(dataset), 6, 4, GAPS))

    assert resume.resumed_versions([(dataset, None)], "debug", longer, None, None) == [(dataset, 0)]
    assert resume.resumed_versions([(dataset, None)], "debug", SHORT, None, "finished") == [(dataset, 0)]
    assert resume.resumed_versions([(dataset, None)], "debug", SHORT, None, None) == [(dataset, None)]
    assert resume.resumed_versions([(dataset, 1)], "debug", longer, None, None) == [(dataset, 1)]
    assert resume.resumed_refinement(dataset, None, model, refinement) == 0
    assert resume.resumed_refinement(dataset, None, model, ["refinement.step_share=0.5"]) is None
    assert challenger.version_to_train("cats", "debug", longer, dataset, 1, None) == 0
    assert challenger.version_to_train("dogs", "debug", longer, dataset, 1, None) == 1


@pytest.mark.minutes(cpu=3)
@pytest.mark.usefixtures("prefect_server")
@in_a_flow
def test_a_retraining_by_its_former_steps(dataset: str, rendered: Path) -> None:
    settings = load_settings()
    enough = ["optimisation.num_steps=120", "recording={checkpoint_every_steps: 120, pictures_every_steps: 120}"]
    first = train.run_training("debug", enough, dataset, 0, None, "cats", None)["registered"]
    assert train.promote_first_model(None, dataset, 0) is None
    with EVERY_MODEL_WINS:
        assert train.promote_first_model(first, dataset, 0).startswith("promoted: ")
    assert find_alias(settings, name="cats", alias="champion").reference == first

    inherited = challenger.inherit_overrides(first, "debug", SHORT)
    assert inherited.index("optimisation.num_steps=120") < inherited.index(SHORT[0])
    assert challenger.inherit_overrides(first, "amd", SHORT) == SHORT
    held_out = retrain.hold_out_videos(dataset, 0)
    assert challenger.challenger_overrides("cats", "debug", SHORT, dataset, 0) == [*SHORT, held_out]

    trained = challenger.train_challenger("cats", "debug", SHORT, dataset, 0, first, False)
    second = trained["registered"]
    assert (second, trained["steps"]) == ("models:/cats/2", 2)
    assert trained["training_id"].startswith(challenger.training_id_prefix("cats"))
    assert train.promote_first_model(second, dataset, 0) is None

    result = retrain.judge("cats", second, dataset, 0, "rendered", str(rendered))
    record = read_decisions("cats", settings)[0]
    assert (result["outcome"], result["champion"], result["reason"]) == ("kept", first, record.reason)
    assert (record.kind, record.challenger, record.promoted) == ("gate", second, False)
    assert record.evidence.clips
    assert len(record.evidence.benchmark.challenger) == len(record.evidence.benchmark.champion) == 2
    assert retrain.was_decided("cats", dataset, 0)
    assert not retrain.was_decided("dogs", dataset, 0)

    refined = train.run_refinement(first, ["refinement.step_share=0.02"], dataset, 0, "refined")
    assert refined["registered"] == "models:/refined/1"
    evidence = retrain.measure_models([refined["model"]], dataset, 0)
    assert not evidence.has_champion
    with EVERY_MODEL_WINS:
        decided = retrain.decide_promotion("refined", refined["registered"], None, dataset, 0, evidence)
    assert decided["outcome"] == "promoted"


def test_starting_the_servers_returns_their_addresses(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    from pipelines.local_stack import up

    monkeypatch.setattr(servers, "up", lambda settings, project_root: (f"{project_root}/api", "tracking"))
    addresses = up(load_settings(), project_root=tmp_path)
    assert (addresses.prefect_page, addresses.mlflow) == (str(tmp_path), "tracking")


def test_the_flags_of_an_object_benchmark_may_be_positional(monkeypatch: pytest.MonkeyPatch) -> None:
    from pipelines.evaluate_objects import score_objects

    monkeypatch.setattr("pipelines.evaluate.score_objects", lambda *_, **flags: flags)
    flags = score_objects.fn(None, "", "mot", "", None, None, None, "gwm", True)
    assert flags == {"crf": "gwm", "quick": True, "resting": False, "sam2": False}
