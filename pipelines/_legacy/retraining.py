"""The steps of ``retrain-on-new-footage`` that ``pipelines._training_steps`` replaced."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from prefect import task
from prefect.runtime import flow_run

from model._legacy.importer import resolve
from pipelines import _training_steps as steps
from pipelines._legacy.training import run_training
from pipelines._reports.training import explain
from pipelines._resolve import (
    choose_preset,
    experiment_of,
    inherited_preset,
    resumed_pins,
    run_on_versions,
    started_pins,
    suits_realtime,
)
from pipelines.evaluate import find_model
from pipelines.request import Retraining, TrainingRequest, training_id_prefix
from pipelines.runtime import EXPERIMENTS, Progress, default_preset, load_settings, retried
from tasks.compute import select_device
from tasks.dataset import open_dataset
from tasks.experiment import load_experiment
from tasks.promotion import BenchmarkScores, Evidence, apply_gate, gather_evidence, read_decisions
from tasks.registry import REALTIME, find_version, is_no_model
from tasks.training import (
    can_fine_tune,
    default_training_id,
    percent_to_hold_out,
    pin_dataset,
)
from tasks.training._internal import hold_out, inherited_overrides


@task(**retried(2, 10))
def choose_experiment(champion: str | None, dataset: str, version: int, overrides: list[str]) -> str:
    """Return the champion's preset, ``realtime`` for a first model of static cameras, or else the default."""
    settings = load_settings()
    trained = experiment_of(champion, settings) if champion else None
    if trained is None and suits_realtime(overrides) and _has_static_cameras(dataset, version):
        return REALTIME
    return inherited_preset(trained, overrides) or default_preset(settings)


@task(**retried(2, 10))
def choose_initial_model(
    champion: str, experiment: str, overrides: list[str], dataset: str, version: int
) -> str | None:
    """Return the champion to fine-tune; None if the preset has another architecture."""
    trained = experiment_of(champion, load_settings())
    wanted = load_experiment(experiment, EXPERIMENTS, overrides)
    return champion if can_fine_tune(trained, wanted, partial(_has_static_cameras, dataset, version)) else None


def _has_static_cameras(dataset: str, version: int) -> bool:
    return bool(resolve("tasks.training:has_static_cameras")(open_dataset(dataset, version)))


@task(**retried(2, 10))
def find_start(champion: str, experiment: str, overrides: list[str]) -> str | None:
    """Return the champion to fine-tune; None if the preset is of another method."""
    wanted = load_experiment(experiment, EXPERIMENTS, overrides)
    return champion if experiment_of(champion, load_settings()).method.name == wanted.method.name else None


@task(**retried(2, 10))
def inherit_overrides(champion: str | None, experiment: str, overrides: list[str]) -> list[str]:
    """Return ``overrides`` after those that the champion was trained with, if it has the same preset."""
    settings = load_settings()
    if champion is None or (trained := experiment_of(champion, settings)).name != experiment:
        return overrides
    if is_no_model(settings, find_version(champion, settings)):  # it was never trained
        return overrides
    return [*map(str, inherited_overrides(trained, load_experiment(experiment, EXPERIMENTS))), *overrides]


@task(**retried(2, 10))
def challenger_overrides(model: str, experiment: str, overrides: list[str], dataset: str, version: int) -> list[str]:
    """Return ``overrides`` with those that keep the held-out footage out of training."""
    champion = steps.find_champion.fn(model)
    trained = experiment_of(champion, load_settings()) if champion else None
    wanted = load_experiment(experiment, EXPERIMENTS, overrides)
    return [*overrides, *map(str, hold_out(wanted, trained, open_dataset(dataset, version)))]


@task(**retried(2, 10))
def hold_out_videos(dataset: str, version: int) -> str:
    """Return the override that holds some videos out of training."""
    return f"data.held_out_percent={percent_to_hold_out(open_dataset(dataset, version))}"


@task(**retried(2, 10))
def version_to_train(
    model: str, experiment: str, overrides: list[str], dataset: str, latest: int, initial: str | None
) -> int:
    """Return the version of the same retraining if it was interrupted since the last decision, else ``latest``."""
    settings = load_settings()
    wanted = TrainingRequest(
        datasets=[(dataset, None)],
        preset=experiment,
        overrides=overrides,
        initial_model=initial,
        retraining=Retraining(name=model, champion=steps.find_champion.fn(model)),
    )
    pins = (pin_dataset(dataset, latest),)
    choice = replace(choose_preset(wanted, settings), initial_model=initial)
    started = started_pins(wanted, choice, pins, partial(run_on_versions, wanted, choice, settings), settings)
    return resumed_pins(wanted, pins, started)[0].version


def train_challenger(
    model: str, experiment: str, overrides: list[str], dataset: str, version: int, initial: str | None, force: bool
) -> dict[str, Any]:
    """Train on all but the held-out footage. With ``force``, train again even if the same training has finished."""
    overrides = challenger_overrides(model, experiment, overrides, dataset, version)
    config = load_experiment(experiment, EXPERIMENTS, overrides)
    training = flow_run.id if force else default_training_id(config, dataset, version, initial)
    name = f"{training_id_prefix(model)}{training}"
    return run_training(
        experiment, overrides, dataset, version, initial, model, name, must_register=True, is_judged=True
    )


def judge(
    model: str,
    challenger: str,
    dataset: str,
    version: int,
    benchmark: str | None,
    root: str | None,
    first_evidence: Evidence | None = None,
) -> dict[str, Any]:
    """Compare the challenger with the champion, and apply the gate. Without one, ``first_evidence`` decides."""
    champion = steps.find_champion(model)
    evidence = first_evidence
    if champion or evidence is None:
        evidence = compare(challenger, champion, dataset, version, benchmark, root)
    return decide_promotion(model, challenger, champion, dataset, version, evidence)


def compare(
    challenger: str, champion: str | None, dataset: str, version: int, benchmark: str | None, root: str | None
) -> Evidence:
    """Measure both models on the same held-out footage, and on the benchmark if there is one."""
    references = [challenger, champion] if champion else [challenger]
    evidence = measure_models([find_model(each) for each in references], dataset, version)
    if benchmark is None or root is None:
        return evidence
    own, *other = (steps.benchmark_j(each, benchmark, root) for each in references)
    scores = BenchmarkScores(name=benchmark, challenger=own, champion=other[0] if other else {})
    return replace(evidence, benchmark=scores)


@task(**retried(10))
def measure_models(folders: list[str], dataset: str, version: int) -> Evidence:
    """Measure the masks of the models on the held-out footage."""
    with Progress("compare models", key="compare") as progress:
        return gather_evidence(folders, dataset, version, device=select_device(load_settings()), on_progress=progress)


@task(**retried(2, 10))
def decide_promotion(
    model: str, challenger: str, champion: str | None, dataset: str, version: int, evidence: Evidence
) -> dict[str, Any]:
    """Apply the gate, record the decision, move the aliases, and emit an event. ``challenger`` names the model."""
    record = apply_gate(challenger, champion, evidence, pin_dataset(dataset, version), "gate", load_settings())
    return {
        "outcome": steps.emit_decision(record),
        "reason": explain(record),
        "challenger": challenger,
        "champion": champion,
        "dataset_version": version,
    }


@task(**retried(2, 10))
def was_decided(model: str, dataset: str, version: int) -> bool:
    """Return whether the gate has decided on a model of this name that was trained on this dataset version."""
    uri = pin_dataset(dataset, version).uri
    decisions = read_decisions(model, load_settings())
    return any((record.dataset, record.dataset_version) == (uri, version) for record in decisions)
