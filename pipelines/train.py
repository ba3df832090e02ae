"""Flows ``train-gwm`` and ``refine-model``: train a preset, or refine a model, on a dataset version.

``train-gwm`` trains every method; the deployments ``train-amd`` and ``train-imas`` call it with another ``method``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any
from uuid import NAMESPACE_URL, uuid5

from prefect import flow, get_run_logger, task
from prefect.events import emit_event

from pipelines.evaluate import BenchmarkName, evaluate_model, require_benchmark
from pipelines.resume import resolve_refinement, resolve_training, resumed_refinement, resumed_versions
from pipelines.runtime import (
    AUTO,
    MethodName,
    Progress,
    default_preset,
    load_settings,
    log_step,
    publish_facts,
    retried,
)
from pipelines.runtime.parameters import Natural, PresetOrAuto
from pipelines.segment import pin_model_version
from tasks.compute import select_device
from tasks.distillation import describe_sample, label_datasets
from tasks.errors import ConfigError, StorageError
from tasks.promotion import DecisionRecord, Evidence, Verdict, judge_training, measure_collapse, promote_if_first
from tasks.registry import resolve_model
from tasks.text import plural
from tasks.training import (
    TrainingProgress,
    TrainingResult,
    TrainingRun,
    pin_dataset,
    pin_datasets,
    train_stages,
)

MODEL_NAME = re.compile(r"\w[\w .\-]*")
"""Names that MLflow accepts: slashes and colons are part of its references, and quotes break its search queries."""


@flow(name="train-gwm")
def train_gwm(
    dataset: str,
    experiment: PresetOrAuto | None = None,
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
    training_id: str | None = None,
    initial_model: str | None = None,
    joint: list[str] | None = None,
    joint_versions: list[Natural] | None = None,
    benchmark: BenchmarkName | None = None,
    root: str | None = None,
    method: MethodName = "gwm",
) -> dict[str, Any]:
    """Train a preset on a dataset version, and register the model in MLflow if a name is given.

    Args:
        dataset: Path or URI of the dataset.
        experiment: The preset; by default ``gwm``, which suits ordinary videos.
        version: Dataset version; by default the latest, or that of the training that is resumed.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        register_as: Name in MLflow's model registry. The first model of a name becomes its champion; with the default
            preset, only if it beats using no model, and with ``realtime`` the bundled one.
        training_id: Resume this training. By default, the same parameters resume the same training.
        initial_model: Reference of a model to fine-tune; by default the bundled weights, or none.
        joint: Further datasets to train on. If their frame gaps differ, override ``data.gaps_from=recipe``.
        joint_versions: Their versions; by default the latest.
        benchmark: Score the finished model on this benchmark, such as ``reviewed``. Training never sees its labels.
        root: Folder of the benchmark.
        method: Whose preset is chosen if ``experiment`` names none.

    Returns:
        Ids, model references, the final metrics and, with a benchmark, the ``scores`` of ``evaluate_model``.
    """
    require_benchmark(benchmark, root)
    experiment = choose_default(method) if not experiment or experiment == AUTO else experiment
    wanted = [(dataset, version), *paired(joint or [], joint_versions)]
    wanted = resumed_versions(wanted, experiment, overrides or [], initial_model, training_id)
    (_, pinned), *others = [(uri, pin_version(uri, number)) for uri, number in wanted]
    result = run_training(
        experiment, overrides or [], dataset, pinned, initial_model, register_as, training_id, others, is_judged=True
    )
    result["decision"] = promote_first_model(result["registered"], dataset, pinned, result.pop("first_evidence", None))
    publish_training(result)
    if benchmark and root:
        result["scores"] = evaluate_model(result["registered"] or result["model"], benchmark, root)
        log_step(f"scored {result['scores']['headline']:.3f} on {benchmark}")  # a subflow has a log of its own
    return result


@flow(name="refine-model")
def refine_model(
    model: str,
    dataset: str,
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
) -> dict[str, Any]:
    """Refine a trained model so that its masks follow image edges, and register the result if a name is given.

    Args:
        model: Reference of the model.
        dataset: Path or URI of the dataset.
        version: Dataset version; by default the latest, or that of the refinement that is resumed.
        overrides: Changes to the settings of the model's training, such as ``refinement.weight=3``.
        register_as: Name in MLflow's model registry.

    Returns:
        The same as ``train_gwm``.
    """
    model = pin_model_version(model)
    pinned = pin_version(dataset, resumed_refinement(dataset, version, model, overrides or []))
    result = run_refinement(model, overrides or [], dataset, pinned, register_as)
    result["decision"] = promote_first_model(result["registered"], dataset, pinned)
    publish_training(result)
    return result


@task(**retried(2, 10))
def choose_default(method: MethodName) -> str:
    """Return the method's default preset. A transient failure to download its weights is retried."""
    return default_preset(load_settings(), method)


@task
def pin_version(dataset: str, version: int | None) -> int:
    """Resolve the dataset version once, so that retries train on the same data."""
    pin = pin_dataset(dataset, version)
    log_step(f"using {pin}")
    return pin.version


def paired(datasets: list[str], versions: list[int] | None) -> list[tuple[str, int | None]]:
    """Pair datasets with their versions; raises ConfigError unless all or none are given."""
    if versions is not None and len(versions) != len(datasets):
        raise ConfigError(
            f"{plural(len(versions), 'version')} for {plural(len(datasets), 'dataset')}: expected one for each, "
            "in the same order, or none"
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
    is_judged: bool = False,
) -> dict[str, Any]:
    """Train to the end, resuming from the last checkpoint if there is one.

    Args:
        must_register: Raise StorageError if MLflow was unreachable, so that a retry registers the model.
        is_judged: Compare the model with using none, and add the ``verdict`` and its ``page`` to the result. If the
            first model of a name has to win that comparison, it is added as ``first_evidence``.
    """
    require_model_name(register_as)
    pins = pin_datasets([(dataset, version), *(joint or [])])
    run = resolve_training(experiment, overrides, pins, initial_model, training_id)
    warning = _fill_cache(run)
    result = _train(run, register_as, Progress(f"train {experiment}", key="train"))
    if result.unsent and must_register:
        raise StorageError(result.unsent)
    summary = _summarise(result) | ({"warning": warning} if warning else {})
    if not is_judged or dataset.startswith("scenes:"):  # synthetic scenes are not stored
        return summary
    verdict = _judge(result)
    first = {"first_evidence": verdict.evidence} if run.plan.must_beat_no_model else {}
    return {**summary, "verdict": verdict.sentence, "page": verdict.page, **first}


def _fill_cache(run: TrainingRun) -> str | None:
    """Compute the stored inputs that are missing. Before that, log and return the plan's warning, if there is one."""
    plan = run.plan
    pins = run.datasets
    if warning := plan.warning(pins):
        get_run_logger().warning(warning)
    if plan.teacher:
        log_step(describe_sample(plan, pins))
        with Progress("pseudo-label frames", key="pseudo-labels") as progress:
            num_labelled = label_datasets(plan.experiment, pins, load_settings(), progress, run.sample)
        log_step(f"the teacher labelled {plural(num_labelled, 'new frame')}")
    return warning


def _train(run: TrainingRun, register_as: str | None, progress: Progress) -> TrainingResult:
    with progress:
        return train_stages(
            run, load_settings(), register_as, lambda now: progress(now.step, now.num_steps, _note(now))
        )


def _judge(result: TrainingResult) -> Verdict:
    with Progress("compare with no model", key="verdict") as progress:
        verdict = judge_training(result, load_settings(), progress)
    (log_step if verdict.has_paid else get_run_logger().warning)(verdict.sentence)
    return verdict


@task(**retried(5, 60))
def run_refinement(
    model: str, overrides: list[str], dataset: str, version: int, register_as: str | None
) -> dict[str, Any]:
    """Refine to the end, resuming from the last checkpoint if there is one."""
    require_model_name(register_as)
    run = resolve_refinement(model, overrides, pin_datasets([(dataset, version)]))
    _fill_cache(run)
    return _summarise(_train(run, register_as, Progress(f"refine {model}", key="refine")))


def _summarise(result: TrainingResult) -> dict[str, Any]:
    """Log the outcome of a training, and return it as plain values."""
    registered = f"models:/{result.registered_as}/{result.registered_version}" if result.registered_as else None
    if result.unsent:
        get_run_logger().warning(result.unsent)
    if result.already_finished:
        log_step(f"training {result.training_id} had already finished with the same data and settings")
    log_step(f"registered {registered}" if registered else f"saved the model at {result.model_uri}, unregistered")
    return {
        **({"unsent": result.unsent} if result.unsent else {}),
        "training_id": result.training_id,
        "mlflow_run": result.run_id,
        "model": result.model_uri,
        "logged_model": result.logged_model,
        "registered": registered,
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

    def measure() -> Evidence:
        return evidence or measure_collapse(
            str(resolve_model(registered, settings)), dataset, version, device=select_device(settings)
        )

    pin = pin_dataset(dataset, version)
    decision = promote_if_first(
        registered,
        settings,
        measure=None if dataset.startswith("scenes:") else measure,  # synthetic scenes are not stored
        dataset_uri=pin.uri,
        dataset_version=version,
        dataset_content=pin.content,
    )
    if decision is None:
        return None
    emit_decision(decision)
    return f"{'promoted' if decision.promoted else 'not promoted'}: {explain(decision)}"


def explain(record: DecisionRecord) -> str:
    """Return the reason for a decision, and what the champion is if using no model has won."""
    if not (record.promoted or record.champion) and record.evidence and record.evidence.champion_is_bundled:
        return f"{record.reason}. So models:/{record.model}@champion is the bundled model realtime"
    if record.promoted or not (record.evidence and record.evidence.is_against_no_model):
        return record.reason
    return f"{record.reason}. So models:/{record.model}@champion has the bundled weights, and equals using no model"


def emit_decision(record: DecisionRecord) -> str:
    """Emit the event ``model.promoted`` or ``model.kept``, and return that outcome."""
    outcome = "promoted" if record.promoted else "kept"
    emit_event(
        f"model.{outcome}",
        {"prefect.resource.id": f"model.{record.model}"},
        payload={"challenger": record.challenger, "champion": record.champion, "reason": record.reason},
        id=uuid5(NAMESPACE_URL, record.key),  # so that a retry does not notify twice
    )
    return outcome


@task
def publish_training(result: dict[str, Any]) -> None:
    """Log the result and attach it to the flow run as a table."""
    facts = {key: value for key, value in result.items() if key != "metrics"}
    facts |= {key: f"{value:.6g}" for key, value in result["metrics"].items()}
    publish_facts(facts, key="training", description=f"Training {result['training_id']}")


def _note(now: TrainingProgress) -> str:
    return f"loss {now.loss:.4f}, {now.steps_per_second:.2f} steps/s, {now.eta_seconds / 60:.1f} min left"
