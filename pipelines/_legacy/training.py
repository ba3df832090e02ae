"""The steps of ``train-gwm`` and ``refine-model`` that ``pipelines._training_steps`` replaced."""

from __future__ import annotations

from dataclasses import fields
from functools import partial
from typing import Any

from prefect import task

from pipelines import _training_steps as steps
from pipelines._reports import training as reports
from pipelines._resolve import ResolvedRun, choose_preset, resumed_pins, run_on_versions, started_pins
from pipelines.request import TrainingRequest
from pipelines.runtime import EXPERIMENTS, load_settings, retried
from tasks.compute import select_device
from tasks.experiment import ExperimentConfig, load_experiment
from tasks.promotion import BenchmarkScores, DecisionRecord, Evidence, Verdict, measure_collapse, promote_if_first
from tasks.registry import resolve_model
from tasks.training import (
    Pins,
    TrainingResult,
    TrainingRun,
    pin_dataset,
    pin_datasets,
    plan_training,
    with_weight_hashes,
)
from tasks.training._internal import parse_overrides, restoring_overrides

Versions = list[tuple[str, int | None]]
"""Datasets and their versions; None is the latest."""


def configure(experiment: str, overrides: list[str], pins: Pins, initial_model: str | None) -> ExperimentConfig:
    """Return what a call trains: the preset, with the steps that the footage calls for, and then the overrides."""
    preset = load_experiment(experiment, EXPERIMENTS)
    given = parse_overrides(overrides)
    restored = [*restoring_overrides(preset, given, pins, initial_model, load_settings()), *given]
    num_steps = plan_training(load_experiment(experiment, EXPERIMENTS, restored)).num_steps(pins)
    return load_experiment(experiment, EXPERIMENTS, [f"optimisation.num_steps={num_steps}", *restored])


def training_stages(
    experiment: str, overrides: list[str], pins: Pins, initial_model: str | None
) -> tuple[ExperimentConfig, ...]:
    """Return the stages of a preset as their runs record them."""
    return with_weight_hashes(configure(experiment, overrides, pins, initial_model), load_settings()).stages()


@task(**retried(2, 10))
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


@task(**retried(2, 10))
def resumed_refinement(dataset: str, version: int | None, model: str, overrides: list[str]) -> int | None:
    """Return ``version`` or, for None, that of the same refinement if it was interrupted."""
    wanted = TrainingRequest(datasets=[(dataset, version)], refined_model=model, overrides=overrides)
    return _resumed_versions(wanted)[0][1]


def _resumed_versions(wanted: TrainingRequest) -> Versions:
    """Return the versions of the training that the request resumes; they stay open if there is none."""
    settings = load_settings()
    latest = pin_datasets(wanted.datasets)
    choice = choose_preset(wanted, settings)
    started = started_pins(wanted, choice, latest, partial(run_on_versions, wanted, choice, settings), settings)
    resumed = resumed_pins(wanted, latest, started)
    if [(pin.uri, pin.version) for pin in resumed] != [(pin.uri, pin.version) for pin in started]:
        return list(wanted.datasets)
    return [(uri, pin.version) for (uri, _), pin in zip(wanted.datasets, resumed, strict=True)]


@task(**retried(2, 10))
def run_refinement(
    model: str, overrides: list[str], dataset: str, version: int, register_as: str | None
) -> dict[str, Any]:
    """Refine to the end, resuming from the last checkpoint if there is one."""
    wanted = TrainingRequest(
        datasets=[(dataset, version)], refined_model=model, overrides=overrides, register_as=register_as
    )
    _, summary = train_run(steps.resolve_request(wanted), register_as, must_register=False)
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
    steps.emit_decision(record)
    return reports.describe_decision(record)


def _resolved(run: TrainingRun, **outcome: Any) -> ResolvedRun:
    return ResolvedRun(**{each.name: getattr(run, each.name) for each in fields(TrainingRun)}, **outcome)


@task(**retried(5, 60))
def train_run(
    run: TrainingRun, register_as: str | None, must_register: bool, workers: int | None = None
) -> tuple[TrainingResult, dict[str, Any]]:
    """Label and train in one task; also return a summary. ``must_register`` makes an unreachable MLflow an error."""
    run = _resolved(run, register_as=register_as, is_retraining=must_register, workers=workers)
    labels = steps.label_footage.fn(run)
    model = steps.train_model.fn(run)
    return model, reports.describe_training(labels, model)


@task(**retried(5, 60))
def compare_with_baseline(
    run: TrainingRun, result: TrainingResult, champion: str | None, benchmark: BenchmarkScores | None, is_decisive: bool
) -> Verdict | None:
    """Compare the model with what the user would otherwise run, and write its page."""
    scored = steps.Comparison(champion=champion, benchmark=benchmark)
    return steps.compare_with_baseline.fn(_resolved(run, wants_best_masks=is_decisive), result, scored).verdict


@task(**retried(2, 10))
def decide_promotion(
    request: TrainingRequest, run: TrainingRun, challenger: str, champion: str | None, evidence: Evidence | None
) -> DecisionRecord | None:
    """Apply the gate and emit its event."""
    return steps.apply_decision(_resolved(run, is_retraining=bool(request.retraining)), challenger, champion, evidence)


def train_and_judge(
    request: TrainingRequest, benchmark: str | None = None, root: str | None = None
) -> tuple[dict[str, Any], DecisionRecord | None]:
    """Take a request to its decision, which a labelled ``benchmark`` makes if there is one."""
    run = steps.resolve_request(request)
    labels = steps.label_footage(run)
    model = steps.train_models(run, labels)
    comparison = steps.compare_with_baseline(run, model, steps.score_on_benchmark(model, benchmark, root))
    record = steps.decide_promotion(run, model, comparison)
    return reports.describe_training(labels, model, comparison) | {
        "decision": reports.describe_decision(record)
    }, record


@task(**retried(2, 10))
def run_training(
    experiment: str,
    overrides: list[str],
    dataset: str,
    version: int,
    initial_model: str | None,
    register_as: str | None,
    training_id: str | None,
    joint: list[tuple[str, int]] | None = None,
    must_register: bool = False,
    is_judged: bool = False,
) -> dict[str, Any]:
    """Train a preset without deciding on a promotion. ``is_judged`` adds the ``verdict`` and its ``page``."""
    request = TrainingRequest(
        datasets=[(dataset, version), *(joint or [])],
        preset=experiment,
        overrides=overrides,
        initial_model=initial_model,
        training_id=training_id,
        register_as=register_as,
    )
    run = steps.resolve_request(request)
    result, summary = train_run(run, register_as, must_register)
    if is_judged and (verdict := compare_with_baseline(run, result, None, None, is_decisive=False)):
        summary |= {"verdict": verdict.sentence, "page": verdict.page}
    return summary


publish_training = task(**retried(2, 10))(reports.publish_training)
