"""Flows ``train-gwm`` and ``refine-model``: train a preset, or refine a model, on a dataset version.

``train-gwm`` trains every method; the deployments ``train-amd`` and ``train-imas`` call it with another ``method``.
The steps of both flows are the Prefect tasks in ``training_steps.py``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from prefect import flow, task

from pipelines import training_steps as steps
from pipelines.evaluate import BenchmarkName, evaluate_model, require_benchmark
from pipelines.resolve import TrainingRequest
from pipelines.runtime.environment import AUTO, MethodName, load_settings
from pipelines.runtime.parameters import Natural, PresetOrAuto
from pipelines.runtime.progress import log_step, publish_facts
from pipelines.runtime.retries import retried
from pipelines.segment import pin_model_version
from pipelines.training_steps import Labels, TrainingOutcome
from tasks.base.errors import ConfigError
from tasks.base.text import plural
from tasks.promotion.ledger import can_register_baseline
from tasks.promotion.record import DecisionRecord
from tasks.training.driver.train import TrainingResult


@task(**retried(2, 10))
def report_training(
    labels: Labels, model: TrainingResult, comparison: TrainingOutcome, decision: DecisionRecord | None
) -> dict[str, Any]:
    """Publish and return the result of ``train-gwm`` or ``refine-model``."""
    result = describe_training(labels, model, comparison) | {"decision": describe_decision(decision)}
    publish_training(result)
    return result


def describe_training(
    labels: Labels, model: TrainingResult, comparison: TrainingOutcome | None = None
) -> dict[str, Any]:
    """Return the results of these steps as plain values."""
    verdict = comparison and comparison.verdict
    return {
        **({"unsent": model.unsent} if model.unsent else {}),
        "training_id": model.training_id,
        "mlflow_run": model.run_id,
        "model": model.model_uri,
        **({"choice": model.choice} if model.choice else {}),
        **({"other_model": model.other_model_uri} if model.other_model_uri else {}),
        "logged_model": model.logged_model,
        "registered": model.reference,
        "dataset_version": model.dataset_version,
        "joint_datasets": "; ".join(model.joint_datasets),
        "steps": model.num_steps,
        "resumed_from_step": model.resumed_from_step,
        "already_finished": model.already_finished,
        "metrics": model.metrics,
        **({"warning": labels.warning} if labels.warning else {}),
        **({"verdict": verdict.sentence, "page": verdict.page} if verdict else {}),
    }


def describe_retraining(
    labels: Labels, model: TrainingResult, comparison: TrainingOutcome, decision: DecisionRecord, cause: str
) -> dict[str, Any]:
    """Return what became of a challenger. Its page is that in MLflow, because the training's folder is deleted."""
    assert comparison.verdict is not None
    return {
        "outcome": "promoted" if decision.promoted else "kept",
        "reason": explain(decision),
        "challenger": decision.challenger,
        "champion": decision.champion,
        "dataset_version": decision.dataset_version,
        "cause": cause,
        **({"choice": model.choice} if model.choice else {}),
        "verdict": comparison.verdict.sentence,
        "page": f"runs:/{model.run_id}/report/{comparison.verdict.page.rpartition('/')[2]}",
        **({"warning": labels.warning} if labels.warning else {}),
    }


def describe_decision(record: DecisionRecord | None) -> str | None:
    """Return the outcome of a decision with its reason."""
    return f"{'promoted' if record.promoted else 'not promoted'}: {explain(record)}" if record else None


def explain(record: DecisionRecord) -> str:
    """Return the reason for a decision, and what to use if a bundled baseline has won."""
    evidence = record.evidence
    if record.promoted or evidence is None or evidence.challenges_trained:
        return record.reason
    if not evidence.has_champion:
        return f"{record.reason}. So {record.challenger} has no alias"
    if not can_register_baseline(evidence, load_settings()):
        return f"{record.reason}. So segment without --model, or overrule this with `gwm promote {record.challenger}`"
    if not evidence.champion_is_bundled:
        return f"{record.reason}. So models:/{record.model}@champion has the bundled weights, and equals using no model"
    outcome = f"stays {record.champion}" if record.champion else "is the bundled model realtime"
    return f"{record.reason}. So models:/{record.model}@champion {outcome}"


def publish_training(result: dict[str, Any]) -> None:
    """Log the result and attach it to the flow run as a table."""
    facts = {key: value for key, value in result.items() if key != "metrics"}
    facts |= {key: f"{value:.6g}" for key, value in result["metrics"].items()}
    publish_facts(facts, key="training", description=f"Training {result['training_id']}")


@task(**retried(2, 10))
def publish_retraining(result: dict[str, Any]) -> dict[str, Any]:
    """Log the result and attach it to the flow run as a table."""
    publish_facts(result, key="retraining", description=f"Retraining: {result['outcome']}")
    return result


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
        experiment: The preset; by default both ``gwm`` and ``detector``, of which the better model is kept.
        version: Dataset version; by default the latest, or that of the training that is resumed.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        register_as: Name in MLflow's model registry. The first model of a name becomes its champion if it is
            shown to be no worse than the bundled weights.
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
    result = _train(request)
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
    return _train(request)


def _train(request: TrainingRequest) -> dict[str, Any]:
    """Run the steps of a training or a refinement, and report its result."""
    run = steps.resolve_request(request)
    with steps.exclusive(run):
        labels = steps.label_footage(run)
        model = steps.train_models(run, labels)
        comparison = steps.compare_with_baseline(run, model)
        decision = steps.decide_promotion(run, model, comparison)
        if decision and decision.promoted and decision.evidence:
            steps.compare_on_streams(decision.model, run.datasets[0].uri, run.datasets[0].version, wait_for=[decision])
    return report_training(labels, model, comparison, decision)


def paired(datasets: list[str], versions: list[int] | None) -> list[tuple[str, int | None]]:
    """Pair datasets with their versions; raises ConfigError unless all or none are given."""
    if versions is not None and len(versions) != len(datasets):
        raise ConfigError(
            f"{plural(len(versions), 'version')} for {plural(len(datasets), 'dataset')}: expected one for each, "
            "in the same order, or none"
        )
    wanted: Sequence[int | None] = versions if versions is not None else [None] * len(datasets)
    return list(zip(datasets, wanted, strict=True))
