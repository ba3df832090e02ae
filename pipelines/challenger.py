"""What a retraining trains: the preset and its settings, the model that it starts from, and the dataset version."""

from __future__ import annotations

import hashlib
from typing import Any

from prefect import task
from prefect.runtime import flow_run

from pipelines.resume import training_stages
from pipelines.runtime import EXPERIMENTS, default_preset, load_settings, log_step, retried
from pipelines.train import run_training
from tasks.dataset import open_dataset
from tasks.distillation import has_static_cameras, is_teacher_available
from tasks.errors import ConfigError
from tasks.experiment import ExperimentConfig, available_presets, load_experiment
from tasks.ingest import is_camera_sample
from tasks.promotion import last_judged_version, read_decisions
from tasks.registry import CHAMPION, REALTIME, find_alias, find_version, is_no_model, read_experiment, resolve_model
from tasks.storage import location
from tasks.training import (
    Pins,
    can_fine_tune,
    continued_overrides,
    generated_id,
    held_out_overrides,
    interrupted_pins,
)


@task(**retried(2, 10))
def choose_experiment(champion: str | None, dataset: str, version: int, overrides: list[str]) -> str:
    """Return the champion's preset, or ``realtime`` for a first model of static cameras.

    Otherwise, and if the overrides are those of another method, return the default training.
    """
    if champion is not None:
        name = _experiment_of(champion).name
        if name in available_presets(EXPERIMENTS) and _load(name, overrides):
            return name
    elif _suits_realtime(overrides) and has_static_cameras(open_dataset(dataset, version)):
        return REALTIME
    return default_preset(load_settings())


@task(**retried(2, 10))
def needs_camera_model(champion: str | None, dataset: str, version: int, overrides: list[str]) -> bool:
    """Return whether the dataset has samples of ``gwm watch --record``, but a champion of another preset."""
    has_samples = any(is_camera_sample(video.source) for video in open_dataset(dataset, version).videos)
    return (
        has_samples
        and champion is not None
        and _experiment_of(champion).name != REALTIME
        and _suits_realtime(camera_overrides(overrides))
    )


def camera_overrides(overrides: list[str]) -> list[str]:
    """Return those of the overrides that the preset ``realtime`` knows."""
    return [each for each in overrides if not each.startswith("teacher.") and _load(REALTIME, [each])]


@task(**retried(2, 10))
def inherit_overrides(champion: str | None, experiment: str, overrides: list[str]) -> list[str]:
    """Return ``overrides`` after those that the champion was trained with, if it has the same preset."""
    if champion is None or (trained := _experiment_of(champion)).name != experiment:
        return overrides
    if is_no_model(settings := load_settings(), find_version(champion, settings)):  # it was never trained
        return overrides
    return [*continued_overrides(trained, load_experiment(experiment, EXPERIMENTS)), *overrides]


@task(**retried(2, 10))
def choose_initial_model(
    champion: str, experiment: str, overrides: list[str], dataset: str, version: int
) -> str | None:
    """Return the champion to fine-tune; None if the preset has another architecture."""
    trained, wanted = _experiment_of(champion), load_experiment(experiment, EXPERIMENTS, overrides)
    return (
        champion if can_fine_tune(trained, wanted, lambda: has_static_cameras(open_dataset(dataset, version))) else None
    )


@task(**retried(2, 10))
def challenger_overrides(model: str, experiment: str, overrides: list[str], dataset: str, version: int) -> list[str]:
    """Return ``overrides`` with those that keep the held-out footage out of training."""
    champion = find_alias(load_settings(), name=model, alias=CHAMPION)
    trained = _experiment_of(champion.reference) if champion else None
    wanted = load_experiment(experiment, EXPERIMENTS, overrides)
    return [*overrides, *held_out_overrides(wanted, trained, open_dataset(dataset, version))]


@task(**retried(2, 10))
def version_to_train(
    model: str, experiment: str, overrides: list[str], dataset: str, latest: int, initial: str | None
) -> int:
    """Return the version of the same retraining if it was interrupted since the last decision, else ``latest``."""

    def stages_of(pins: Pins) -> tuple[ExperimentConfig, ...]:
        if not (-1 if judged is None else judged) < pins[0].version <= latest:
            return ()
        return training_stages(
            experiment, challenger_overrides(model, experiment, overrides, dataset, pins[0].version), pins, initial
        )

    settings = load_settings()
    snapshot = open_dataset(dataset, latest)
    judged = last_judged_version(read_decisions(model, settings), snapshot)
    name = training_id_prefix(model) + load_experiment(experiment, EXPERIMENTS, overrides).name
    started = interrupted_pins(settings.runs_root, name, [snapshot.uri], stages_of, initial)
    if started and started[0].version != latest:
        log_step(f"resuming the interrupted retraining on {started[0]}; newer footage is left for the next run")
    return started[0].version if started else latest


def train_challenger(
    model: str, experiment: str, overrides: list[str], dataset: str, version: int, initial: str | None, force: bool
) -> dict[str, Any]:
    """Train on all but the held-out footage. With ``force``, train again even if the same training has finished."""
    log_step(f"training a challenger of the preset {experiment}{f', starting from {initial}' if initial else ''}")
    settings = challenger_overrides(model, experiment, overrides, dataset, version)
    config = load_experiment(experiment, EXPERIMENTS, settings)
    training = flow_run.id if force else generated_id(config, [open_dataset(dataset, version).pin], initial)
    name = f"{training_id_prefix(model)}{training}"
    return run_training(
        experiment, settings, dataset, version, initial, model, name, must_register=True, is_judged=True
    )


def training_id_prefix(model: str) -> str:
    """Return the prefix of this model's retraining ids: a hash, as model names allow characters that ids do not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"


def _experiment_of(model: str) -> ExperimentConfig:
    return read_experiment(location(resolve_model(model, load_settings())))


def _load(preset: str, overrides: list[str]) -> ExperimentConfig | None:
    try:
        return load_experiment(preset, EXPERIMENTS, overrides)
    except ConfigError:
        return None


def _suits_realtime(overrides: list[str]) -> bool:
    student = _load(REALTIME, overrides) if camera_overrides(overrides) == overrides else None
    return student is not None and is_teacher_available(student)
