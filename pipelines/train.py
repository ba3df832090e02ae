"""Flows ``train-gwm`` and ``refine-model``: train a preset, or refine a model, on a dataset version.

``train-gwm`` trains every method; the deployments ``train-amd`` and ``train-imas`` call it with another ``method``.
Both flows and the retraining differ only in their request, and share ``train_and_judge``::

    request -> resolve -> fill the cache -> train -> compare -> decide
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any
from uuid import NAMESPACE_URL, uuid5

from prefect import flow, get_run_logger, task
from prefect.events import emit_event

from pipelines.evaluate import BenchmarkName, evaluate_model, find_model, require_benchmark, score_sequences
from pipelines.request import TrainingRequest, resolve
from pipelines.runtime import (
    AUTO,
    MethodName,
    Progress,
    load_settings,
    log_step,
    publish_facts,
    retried,
)
from pipelines.runtime.parameters import Natural, PresetOrAuto
from pipelines.segment import pin_model_version
from tasks.distillation import describe_sample, label_datasets, report_speed
from tasks.errors import ConfigError, StorageError
from tasks.promotion import (
    BenchmarkScores,
    DecisionRecord,
    Evidence,
    Verdict,
    apply_gate,
    can_register_baseline,
    judge_training,
)
from tasks.registry import CHAMPION, find_alias, find_version, is_no_model
from tasks.text import plural
from tasks.training import (
    TrainingProgress,
    TrainingResult,
    TrainingRun,
    pin_dataset,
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
    workers: Natural | None = None,
) -> dict[str, Any]:
    """Train a preset on a dataset version, and register the model in MLflow if a name is given.

    Args:
        dataset: Path or URI of the dataset.
        experiment: The preset; by default ``gwm``, which suits ordinary videos.
        version: Dataset version; by default the latest, or that of the training that is resumed.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        register_as: Name in MLflow's model registry. The first model of a name becomes its champion, unless
            it has collapsed, or is of the default preset or ``realtime`` and worse than the bundled weights.
        training_id: Resume this training. By default, the same parameters resume the same training.
        initial_model: Reference of a model to fine-tune; by default the bundled weights, or none.
        joint: Further datasets to train on. If their frame gaps differ, override ``data.gaps_from=recipe``.
        joint_versions: Their versions; by default the latest.
        benchmark: Score the finished model on this benchmark, such as ``reviewed``. Training never sees its labels.
        root: Folder of the benchmark.
        method: Whose preset is chosen if ``experiment`` names none.
        workers: Number of training workers, each with a GPU if there are any; by default ``GWM_TRAIN_WORKERS``.

    Returns:
        Ids, model references, the final metrics and, with a benchmark, the ``scores`` of ``evaluate_model``.
    """
    require_benchmark(benchmark, root)
    request = TrainingRequest(
        datasets=[(dataset, version), *paired(joint or [], joint_versions)],
        preset=experiment or AUTO,
        method=method,
        overrides=overrides or (),
        initial_model=initial_model,
        training_id=training_id,
        register_as=register_as,
        workers=workers,
    )
    result, _ = train_and_judge(request)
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
    workers: Natural | None = None,
) -> dict[str, Any]:
    """Refine a trained model so that its masks follow image edges, and register the result if a name is given.

    Args:
        model: Reference of the model.
        dataset: Path or URI of the dataset.
        version: Dataset version; by default the latest, or that of the refinement that is resumed.
        overrides: Changes to the settings of the model's training, such as ``refinement.weight=3``.
        register_as: Name in MLflow's model registry.
        workers: Number of training workers, each with a GPU if there are any; by default ``GWM_TRAIN_WORKERS``.

    Returns:
        The same as ``train_gwm``.
    """
    request = TrainingRequest(
        datasets=[(dataset, version)],
        refined_model=pin_model_version(model),
        overrides=overrides or (),
        register_as=register_as,
        workers=workers,
    )
    result, _ = train_and_judge(request)
    publish_training(result)
    return result


def train_and_judge(
    request: TrainingRequest, benchmark: str | None = None, root: str | None = None
) -> tuple[dict[str, Any], DecisionRecord | None]:
    """Take a request to its decision, which a labelled ``benchmark`` makes if there is one.

    Returns:
        The flow's result, and the decision. There is none for an unregistered model, and beside a trained champion
        only in a retraining.
    """
    run = resolve_request(request)
    result, summary = train_run(run, request.register_as, request.retraining is not None, request.workers)
    # The champion is read only now, because a user may have promoted another version during the training.
    champion = find_champion(result.registered_as) if result.registered_as else None
    evidence = None
    if not any(pin.uri.startswith("scenes:") for pin in run.datasets):  # synthetic scenes are not stored
        labelled = None
        if benchmark and root and champion and result.reference:
            own, other = (_benchmark_j(each, benchmark, root) for each in (result.reference, champion))
            labelled = BenchmarkScores(name=benchmark, challenger=own, champion=other)
        is_decisive = request.wants_best_masks or bool(request.retraining and champion)
        verdict = compare_with_baseline(run, result, champion, labelled, is_decisive)
        summary |= {"verdict": verdict.sentence, "page": verdict.page}
        evidence = verdict.evidence
    record = decide_promotion(request, run, result.reference, champion, evidence) if result.reference else None
    decision = record and f"{'promoted' if record.promoted else 'not promoted'}: {explain(record)}"
    return {**summary, "decision": decision}, record


@task(**retried(2, 10))
def resolve_request(request: TrainingRequest) -> TrainingRun:
    """Resolve the request once, so that retries train on the same data."""
    require_model_name(request.register_as)
    run = resolve(request, load_settings())
    for pin in run.datasets:
        log_step(f"using {pin}")
    start = f", starting from {run.initial_model}" if run.initial_model else ""
    log_step(f"training {'a challenger of ' if request.retraining else ''}the preset {run.stages[0].name}{start}")
    return run


@task(**retried(5, 60))
def train_run(
    run: TrainingRun, register_as: str | None, must_register: bool, workers: int | None = None
) -> tuple[TrainingResult, dict[str, Any]]:
    """Fill the cache and train to the end, from the last checkpoint if there is one; also return a summary.

    With ``must_register``, an unreachable MLflow raises StorageError, so that a retry registers the model.
    """
    warning = _fill_cache(run)
    settings = load_settings().model_copy(update={} if workers is None else {"train_workers": workers})
    verb = "refine" if run.stages[0].refinement.enabled else "train"
    with Progress(f"{verb} {run.stages[0].name}", key=verb) as progress:
        result = train_stages(run, settings, register_as, lambda now: progress(now.step, now.num_steps, _note(now)))
    if result.unsent and must_register:
        raise StorageError(result.unsent)
    return result, _summarise(result) | ({"warning": warning} if warning else {})


@task(**retried(2, 10))
def find_champion(model: str) -> str | None:
    """Return the champion as ``models:/NAME/VERSION``, which unlike the alias can not move; None if there is none."""
    found = find_alias(load_settings(), name=model, alias=CHAMPION)
    return found.reference if found else None


def _benchmark_j(reference: str, benchmark: str, root: str) -> dict[str, float]:
    folder = find_model.with_options(**retried(2, 10))(reference)
    return dict(score_sequences(folder, reference, benchmark, root, None, None, None)["by_name"])


@task(**retried(5, 60))
def compare_with_baseline(
    run: TrainingRun, result: TrainingResult, champion: str | None, benchmark: BenchmarkScores | None, is_decisive: bool
) -> Verdict:
    """Compare the model with what the user would otherwise run, and write its page."""
    settings = load_settings()
    with Progress("compare with the baseline", key="verdict") as progress:
        verdict = judge_training(
            result, settings, progress, plan=run.plan, champion=champion, benchmark=benchmark, is_decisive=is_decisive
        )
    (get_run_logger().warning if verdict.outcome == "worse" else log_step)(verdict.sentence)
    if speed := report_speed(result, run.plan, settings):
        log_step(speed)
    return verdict


@task(**retried(2, 10))
def decide_promotion(
    request: TrainingRequest, run: TrainingRun, challenger: str, champion: str | None, evidence: Evidence | None
) -> DecisionRecord | None:
    """Apply the gate and emit its event. Only a retraining challenges a trained champion."""
    settings = load_settings()
    if not request.retraining:
        champion = find_champion.fn(find_version(challenger, settings).name)  # the comparison may have taken long
        if champion and not is_no_model(settings, find_version(champion, settings)):
            return None
    record = apply_gate(
        challenger, champion, evidence, run.datasets[0], "gate" if request.retraining else "first model", settings
    )
    emit_decision(record)
    return record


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


@task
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
    run = resolve_request(request)
    result, summary = train_run(run, register_as, must_register)
    if is_judged and not dataset.startswith("scenes:"):
        verdict = compare_with_baseline(run, result, None, None, is_decisive=False)
        summary |= {"verdict": verdict.sentence, "page": verdict.page}
    return summary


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


def _summarise(result: TrainingResult) -> dict[str, Any]:
    """Log the outcome of a training, and return it as plain values."""
    registered = result.reference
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


def explain(record: DecisionRecord) -> str:
    """Return the reason for a decision, and what to use if a bundled baseline has won."""
    evidence = record.evidence
    if record.promoted or evidence is None or evidence.challenges_trained or not evidence.has_champion:
        return record.reason
    if not can_register_baseline(evidence, load_settings()):
        return f"{record.reason}. So segment without --model, or overrule this with `gwm promote {record.challenger}`"
    if not evidence.champion_is_bundled:
        return f"{record.reason}. So models:/{record.model}@champion has the bundled weights, and equals using no model"
    outcome = f"stays {record.champion}" if record.champion else "is the bundled model realtime"
    return f"{record.reason}. So models:/{record.model}@champion {outcome}"


def emit_decision(record: DecisionRecord) -> str:
    """Emit the event ``model.promoted`` or ``model.kept``, and return that outcome."""
    outcome = "promoted" if record.promoted else "kept"
    emit_event(
        f"model.{outcome}",
        {"prefect.resource.id": f"model.{record.model}"},
        payload={"challenger": record.challenger, "champion": record.champion, "reason": record.reason},
        # Prefect drops an id that it has seen: that of a retry, but not that of another registry's model of this name.
        id=uuid5(NAMESPACE_URL, f"{record.key} {record.time}"),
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
