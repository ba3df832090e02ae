"""The result of a training as plain values, and as a table of the flow run."""

from __future__ import annotations

from typing import Any

from prefect import task

from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import publish_facts
from pipelines.runtime.retries import retried
from pipelines.training_steps import Labels, TrainingOutcome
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
