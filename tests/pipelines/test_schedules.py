"""Scheduled trainings: they resume on a dataset that has grown, and run on a fresh cluster whose head has no GPU."""

from __future__ import annotations

from pathlib import Path

import pytest

from pipelines import retrain
from pipelines.resolve import Retraining, TrainingRequest, resolve, training_id_prefix
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.train import train_gwm
from tasks.base.errors import ConfigError, StorageError, TrainingError
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.dataset.catalog import open_dataset
from tasks.dataset.publish import publish
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import available_presets, load_experiment
from tasks.footage.discovery import discover
from tasks.storage.location import location
from tasks.training.driver.train import train
from tasks.training.state.job import generated_id
from tasks.training.state.run_folder import RunFolder, Training, TrainingProgress
from tasks.weights.catalogue import NAMED_WEIGHTS
from tests.pipelines.test_retrain import decision_on
from tests.tasks.support.training_data import GAPS, write_clip, write_dataset

LATEST_CHECKPOINT = "tasks.training.state.interrupted.latest_checkpoint"
SHORT = ["optimisation.num_steps=3", "recording.checkpoint_every_steps=1"]


@pytest.fixture
def grown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """A dataset with the versions 0 and 1, and no training yet."""
    monkeypatch.setenv("GWM_RUNS_URI", str(tmp_path / "runs"))
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    publish(dataset, write_clip(tmp_path / "dataset", 1, 4, GAPS))
    return dataset


def resolved(dataset: str, version: int | None = None, **fields):
    wanted = TrainingRequest(datasets=[(dataset, version)], **{"preset": "debug", "overrides": SHORT, **fields})
    return resolve(wanted, load_settings())


def interrupt(dataset: str, prefix: str = "") -> RunFolder:
    """Record a training on version 0 that has no result."""
    config = load_experiment("debug", EXPERIMENTS, SHORT)
    settings = load_settings()
    name = prefix + generated_id(config, [DatasetPin(uri=dataset, version=0)], None)
    run = RunFolder(root=location(settings.runs_root) / name)
    run.agree(Training(experiment=config, datasets=(open_dataset(dataset, 0).pin,)))
    run.claim("attempt")
    return run


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_the_same_call_resumes_after_an_ingest(grown: str) -> None:
    def stop(now: TrainingProgress) -> None:
        if now.step == 3:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        train(load_experiment("debug", EXPERIMENTS, SHORT), grown, 0, load_settings(), on_progress=stop)
    result = train_gwm(grown, "debug", overrides=SHORT)
    assert result["dataset_version"] == 0
    assert result["resumed_from_step"] > 0


@pytest.mark.slow
def test_an_interrupted_training_keeps_its_dataset_version(grown: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def version(overrides: list[str] = SHORT, given: int | None = None, name: str | None = None) -> int | None:
        return resolved(grown, given, overrides=overrides, training_id=name).datasets[0].version

    assert version() == 1
    run = interrupt(grown)
    assert (version(), version(name=run.root.name)) == (1, 0)
    monkeypatch.setattr(LATEST_CHECKPOINT, lambda _: "a checkpoint")
    assert (version(), version(name=run.root.name), version(given=1)) == (0, 0, 1)
    assert (version(name="another"), version(["optimisation.num_steps=4"])) == (1, 1)
    for error, expected in ((TrainingError("diverged"), 1), (StorageError("unreachable"), 0)):
        run.record_failure(run.read("owner")["attempt"], error)
        assert version() == expected
    run.write("stop", run.read("owner"))
    run.record_failure(run.read("owner")["attempt"], TrainingError("stopped by SIGTERM"))
    assert version() == 0

    refined = [*SHORT, "refinement.enabled=true"]
    run.write("result", {})
    assert (version(), version(refined)) == (1, 1)
    pins = (open_dataset(grown, 0).pin,)
    stage = resolved(grown, 0, overrides=refined).stages[1]
    second = RunFolder(root=run.root.parent / f"{run.root.name}-refined-{stage.fingerprint()}")
    second.agree(Training(experiment=stage, datasets=pins, initial_model=run.model.uri))
    assert (version(), version(refined)) == (1, 0)


def test_an_interrupted_retraining_resumes_unless_a_later_one_was_judged(
    grown: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    decisions = []
    monkeypatch.setattr(LATEST_CHECKPOINT, lambda _: "a checkpoint")
    monkeypatch.setattr("pipelines.resolve.read_decisions", lambda *_: decisions)
    monkeypatch.setattr("pipelines.resolve.hold_out", lambda *_: [])
    run = interrupt(grown, training_id_prefix("cats"))
    assert resolved(grown, retraining=Retraining(name="cats")).datasets[0].version == 0
    run.write("result", {})  # it was interrupted in the gate
    assert resolved(grown, retraining=Retraining(name="cats")).datasets[0].version == 0
    assert resolved(grown, retraining=Retraining(name="dogs")).datasets[0].version == 1
    decisions.append(decision_on(grown))
    assert resolved(grown, retraining=Retraining(name="cats")).datasets[0].version == 1


def test_every_preset_names_a_backbone_that_can_be_downloaded() -> None:
    for preset in available_presets(EXPERIMENTS):
        weights = getattr(load_experiment(preset, EXPERIMENTS).method, "backbone_weights", None)
        assert weights is None or weights in NAMED_WEIGHTS, preset


def test_the_driver_of_a_gpu_cluster_needs_no_gpu(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    monkeypatch.setattr("torch.cuda.device_count", lambda: 0)
    assert select_device(Settings(device="cuda", ray_address="auto")) == "cpu"
    with pytest.raises(ConfigError, match="torch sees no GPU"):
        select_device(Settings(device="cuda"))


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_a_retraining_ingests_keyframes_resumes_and_triggers_masks_when_it_ends(
    rendered: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def note(now: TrainingProgress) -> str:
        events.append(now.step)
        if events == [1, 2, 3]:
            raise ConfigError("interrupted")
        return ""

    events = []
    dataset = str(tmp_path / "dataset")
    monkeypatch.setattr("pipelines.ingest.emit_event", lambda name, **_: events.append(name))
    monkeypatch.setattr("pipelines.training_steps._note", note)
    first, second = (item.uri for item in discover([str(rendered / "footage")]).items)
    monkeypatch.setattr("pipelines.resolve.hold_out", lambda *_: [])  # holds out no video
    with pytest.raises(ConfigError, match="interrupted"):
        retrain.retrain_on_new_footage([first], dataset, "birds", "debug", SHORT)
    assert retrain.retrain_on_new_footage([second], dataset, "birds", "debug", SHORT)["dataset_version"] == 0
    assert events[:4] == [1, 2, 3, "dataset.grown"]
    assert (events.count(1), events.count("dataset.grown"), events[-1]) == (1, 2, "dataset.grown")
    assert [video.recipe.flow_stride for video in open_dataset(dataset).videos] == [8, 8]
