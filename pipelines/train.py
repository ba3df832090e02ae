"""Flows ``train-gwm`` and ``refine-model``: train a preset, or refine a model, on a version of a dataset.

``train-gwm`` trains every method; the deployments ``train-amd`` and ``train-imas`` give it other presets.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from prefect import flow, get_run_logger, task

from pipelines.evaluate import BenchmarkName, evaluate_model, require_benchmark
from pipelines.runtime import EXPERIMENTS, Progress, load_settings, publish_facts, retried
from pipelines.runtime.parameters import Natural, Preset
from pipelines.segment import name_model
from tasks.compute import own_device
from tasks.errors import ConfigError, StorageError
from tasks.experiment import load_experiment
from tasks.promotion import Evidence, crown_first, glance
from tasks.tracking import resolve_model
from tasks.training import TrainingProgress, TrainingResult, as_begun, pin_dataset, refine, train

MODEL_NAME = re.compile(r"\w[\w .\-]*")
"""MLflow refuses slashes and colons, which its references (``models:/NAME/3``) are made of; quotes break its search."""


@flow(name="train-gwm")
def train_gwm(
    dataset: str,
    experiment: Preset = "debug",
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
    training_id: str | None = None,
    initial_model: str | None = None,
    joint: list[str] | None = None,
    joint_versions: list[Natural] | None = None,
    benchmark: BenchmarkName | None = None,
    root: str | None = None,
) -> dict[str, Any]:
    """Train a preset on a version of a dataset, and register the model when a name is given.

    dataset: URI. version: the newest when None. overrides: such as ``optimisation.num_steps=500``.
    training_id: continues the training with this id; by default the same parameters continue the same training.
    initial_model: reference of the model whose weights to start from; from scratch when None.
    joint, joint_versions: further datasets to train on together with the first, and their versions, the newest when
    None. Where they were ingested over unlike gaps, override data.gaps_from=recipe.
    benchmark, root: score the finished model there, such as on ``reviewed`` clips; training sees none of the labels.
    Returns ids, references and the last values of the curves, and ``scores`` as ``evaluate_model`` does.
    """
    require_benchmark(benchmark, root)
    pinned = pin_version(dataset, version)
    others = [(uri, pin_version(uri, wanted)) for uri, wanted in paired(joint or [], joint_versions)]
    result = run_training(experiment, overrides or [], dataset, pinned, initial_model, register_as, training_id, others)
    result["decision"] = crown_the_first(result["registered"], dataset, pinned)
    publish_training(result)
    if benchmark and root:
        result["scores"] = evaluate_model(result["registered"] or result["model"], benchmark, root)
    return result


@flow(name="refine-model")
def refine_model(
    model: str,
    dataset: str,
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
) -> dict[str, Any]:
    """Let the edges of the images in a dataset correct the masks of a trained model; register the result.

    model: its reference. overrides: such as ``refinement.weight=3``; the rest is as in the model's training.
    Returns what ``train_gwm`` does.
    """
    pinned = pin_version(dataset, version)
    result = run_refinement(name_model(model), overrides or [], dataset, pinned, register_as)
    result["decision"] = crown_the_first(result["registered"], dataset, pinned)
    publish_training(result)
    return result


@task
def pin_version(dataset: str, version: int | None) -> int:
    """Return the version to train on, so that a retry trains on the same one."""
    return pin_dataset(dataset, version).version


def paired(datasets: list[str], versions: list[int] | None) -> list[tuple[str, int | None]]:
    """Pair datasets with their versions, all or none of which are given; raises ConfigError else."""
    if versions is not None and len(versions) != len(datasets):
        raise ConfigError(
            f"{len(versions)} versions for {len(datasets)} datasets: expected one for each, in the same order, or none"
        )
    wanted: Sequence[int | None] = versions if versions is not None else [None] * len(datasets)
    return list(zip(datasets, wanted, strict=True))


@task(**retried(5, 60))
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
) -> dict[str, Any]:
    """Train from the last checkpoint, or from the start, to the end; a retry continues.

    must_register: raise StorageError when MLflow did not answer, so that a retry registers the model.
    """
    config = load_experiment(experiment, EXPERIMENTS, overrides)
    if training_id is not None:
        config = as_begun(training_id, config, overrides, load_settings().runs_root)
    require_model_name(register_as)
    with Progress(f"train {experiment}", key="train") as progress:
        result = train(
            config,
            dataset,
            version,
            load_settings(),
            joint=joint or [],
            training_id=training_id,
            initial_model=initial_model,
            register_as=register_as,
            on_progress=lambda now: progress(now.step, now.num_steps, _note(now)),
        )
    if result.unsent and must_register:
        raise StorageError(result.unsent)
    return _as_table(result)


@task(**retried(5, 60))
def run_refinement(
    model: str, overrides: list[str], dataset: str, version: int, register_as: str | None
) -> dict[str, Any]:
    """Refine from the last checkpoint, or from the start, to the end; a retry continues."""
    require_model_name(register_as)
    with Progress(f"refine {model}", key="refine") as progress:
        result = refine(
            model,
            dataset,
            version,
            load_settings(),
            overrides=overrides,
            register_as=register_as,
            on_progress=lambda now: progress(now.step, now.num_steps, _note(now)),
        )
    return _as_table(result)


def _as_table(result: TrainingResult) -> dict[str, Any]:
    if result.unsent:
        get_run_logger().warning(result.unsent)
    return {
        **({"unsent": result.unsent} if result.unsent else {}),
        "training_id": result.training_id,
        "mlflow_run": result.run_id,
        "model": result.model_uri,
        "logged_model": result.logged_model,
        "registered": _reference(result.registered_as, result.registered_version),
        "dataset_version": result.dataset_version,
        "joint_datasets": "; ".join(result.joint_datasets),
        "steps": result.num_steps,
        "resumed_from_step": result.resumed_from_step,
        "already_finished": result.already_finished,
        "metrics": result.metrics,
    }


def require_model_name(name: str | None) -> None:
    """Raise ConfigError for a name that MLflow's registry would reject after hours of training."""
    if name is not None and not MODEL_NAME.fullmatch(name):
        raise ConfigError(f"model name {name!r}: expected letters, digits, spaces, dots, dashes and underscores")


@task(**retried(2, 10))
def crown_the_first(registered: str | None, dataset: str, version: int) -> str | None:
    """Make the first model of a name its champion, which retraining starts from, unless it has collapsed.

    Returns what was decided and why; None for models that have no name, or a champion to beat.
    """
    if registered is None:
        return None
    settings = load_settings()

    def measure() -> Evidence:
        return glance(str(resolve_model(registered, settings)), dataset, version, device=own_device(settings))

    decision = crown_first(
        registered,
        settings,
        measure=None if dataset.startswith("scenes:") else measure,  # rendered scenes are not kept
        dataset_uri=pin_dataset(dataset, version).uri,  # as retraining looks for it
        dataset_version=version,
    )
    return f"{'promoted' if decision.promoted else 'not promoted'}: {decision.reason}" if decision else None


@task
def publish_training(result: dict[str, Any]) -> None:
    """Attach the result to the flow run as a table."""
    facts = {key: value for key, value in result.items() if key != "metrics"}
    facts |= {key: f"{value:.6g}" for key, value in result["metrics"].items()}
    publish_facts(facts, key="training", description=f"Training {result['training_id']}")


def _note(now: TrainingProgress) -> str:
    return f"loss {now.loss:.4f}, {now.steps_per_second:.2f} steps/s, {now.eta_seconds / 60:.1f} min left"


def _reference(name: str | None, version: int | None) -> str | None:
    return f"models:/{name}/{version}" if name else None
