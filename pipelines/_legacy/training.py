"""The steps of ``train-gwm`` and ``refine-model`` that ``pipelines.request`` and ``train_and_judge`` replaced."""

from __future__ import annotations

from typing import Any

from prefect import task

from pipelines import request, train
from pipelines.request import TrainingRequest
from pipelines.runtime import EXPERIMENTS, load_settings, retried
from tasks.compute import select_device
from tasks.experiment import ExperimentConfig, load_experiment
from tasks.promotion import Evidence, measure_collapse, promote_if_first
from tasks.registry import resolve_model
from tasks.training import Pins, legacy_overrides, pin_dataset, pin_datasets, plan_training, with_weight_hashes

Versions = list[tuple[str, int | None]]
"""Datasets and their versions; None is the latest."""


def configure(experiment: str, overrides: list[str], pins: Pins, initial_model: str | None) -> ExperimentConfig:
    """Return what a call trains: the preset, with the steps that the footage calls for, and then the overrides."""
    preset = load_experiment(experiment, EXPERIMENTS)
    restored = legacy_overrides(preset, overrides, pins, initial_model, load_settings())
    num_steps = plan_training(load_experiment(experiment, EXPERIMENTS, restored)).num_steps(pins)
    return load_experiment(experiment, EXPERIMENTS, [f"optimisation.num_steps={num_steps}", *restored])


def training_stages(
    experiment: str, overrides: list[str], pins: Pins, initial_model: str | None
) -> tuple[ExperimentConfig, ...]:
    """Return the stages of a preset as their runs record them."""
    return with_weight_hashes(configure(experiment, overrides, pins, initial_model), load_settings()).stages()


@task
def resumed_versions(
    wanted: Versions, experiment: str, overrides: list[str], initial_model: str | None, training_id: str | None
) -> Versions:
    """Fill in the open versions from the training with this id or, without an id, from the same interrupted call."""
    return _resumed_versions(
        TrainingRequest(
            datasets=wanted,
            preset=experiment,
            overrides=overrides,
            initial_model=initial_model,
            training_id=training_id,
        )
    )


@task
def resumed_refinement(dataset: str, version: int | None, model: str, overrides: list[str]) -> int | None:
    """Return ``version`` or, for None, that of the same refinement if it was interrupted."""
    wanted = TrainingRequest(datasets=[(dataset, version)], refined_model=model, overrides=overrides)
    return _resumed_versions(wanted)[0][1]


def _resumed_versions(wanted: TrainingRequest) -> Versions:
    """Return the versions of the training that the request resumes; they stay open if there is none."""
    settings = load_settings()
    latest = pin_datasets(wanted.datasets)
    started = request._started_pins(wanted, latest, lambda pins: request._run_on(wanted, settings, pins), settings)
    resumed = request._resumed(wanted, latest, started)
    if [(pin.uri, pin.version) for pin in resumed] != [(pin.uri, pin.version) for pin in started]:
        return list(wanted.datasets)
    return [(uri, pin.version) for (uri, _), pin in zip(wanted.datasets, resumed, strict=True)]


@task
def run_refinement(
    model: str, overrides: list[str], dataset: str, version: int, register_as: str | None
) -> dict[str, Any]:
    """Refine to the end, resuming from the last checkpoint if there is one."""
    wanted = TrainingRequest(
        datasets=[(dataset, version)], refined_model=model, overrides=overrides, register_as=register_as
    )
    _, summary = train.train_run(train.resolve_request(wanted), register_as, must_register=False)
    return summary


@task(**retried(2, 10))
def promote_first_model(
    registered: str | None, dataset: str, version: int, evidence: Evidence | None = None
) -> str | None:
    """Make the first version of a registered model its champion, unless it loses by ``evidence`` or has collapsed.

    Returns:
        The decision and its reason; None if the model is not registered or its name already has a champion.
    """
    if registered is None:
        return None
    settings = load_settings()
    pin = pin_dataset(dataset, version)

    def measure() -> Evidence:
        folder = str(resolve_model(registered, settings))
        return evidence or measure_collapse(folder, dataset, version, device=select_device(settings))

    record = promote_if_first(
        registered,
        settings,
        measure=None if dataset.startswith("scenes:") else measure,  # synthetic scenes are not stored
        dataset_uri=pin.uri,
        dataset_version=version,
        dataset_content=pin.content,
    )
    if record is None:
        return None
    train.emit_decision(record)
    return f"{'promoted' if record.promoted else 'not promoted'}: {train.explain(record)}"
