"""Flow ``retrain-on-new-footage``: ingest new footage, fine-tune the champion, and promote the result if it is better.

The amount of new footage is computed from the dataset and the promotion decisions in MLflow, not from this run's
ingest. If a run is killed after its ingest, the next one therefore trains on that footage, and no challenger is judged
twice.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from prefect import flow, task

from pipelines.challenger import (
    camera_overrides,
    choose_experiment,
    choose_initial_model,
    inherit_overrides,
    needs_camera_model,
    train_challenger,
    training_id_prefix,
    version_to_train,
)
from pipelines.evaluate import BenchmarkName, find_model, require_benchmark, score_sequences
from pipelines.ingest import compare_footage, ingested
from pipelines.runtime import (
    AUTO,
    EXPERIMENTS,
    Progress,
    load_settings,
    publish_facts,
    retried,
)
from pipelines.runtime.parameters import PresetOrAuto
from pipelines.train import emit_decision, explain
from tasks.compute import select_device
from tasks.dataset import open_dataset
from tasks.experiment import load_experiment
from tasks.ingest_options import IngestPolicy, RecipeRequest
from tasks.promotion import (
    BenchmarkScores,
    DecisionRecord,
    Evidence,
    GateRule,
    apply_decision,
    decide,
    delete_rejected_versions,
    gather_evidence,
    last_judged_version,
    new_share,
    read_decisions,
)
from tasks.registry import (
    CHAMPION,
    REALTIME,
    camera_model_name,
    find_alias,
)
from tasks.training import (
    discard_idle_trainings,
    discard_training,
)

ABANDONED_AFTER = timedelta(days=1)

MIN_NEW_PERCENT = 25.0
"""Percentage of new frames that triggers retraining. Less data gains too little for the promotion gate to detect."""


@flow(name="retrain-on-new-footage")
def retrain_on_new_footage(
    sources: list[str],
    dataset: str,
    model: str = "gwm",
    experiment: PresetOrAuto | None = None,
    overrides: list[str] | None = None,
    anew: bool = False,
    min_new_percent: float = MIN_NEW_PERCENT,
    benchmark: BenchmarkName | None = None,
    root: str | None = None,
    force: bool = False,
    allow_empty: bool = False,
    weights: str | None = None,
    exclude: list[str] | None = None,
    keep_everything: bool = False,
) -> dict[str, Any]:
    """Train a challenger if the dataset has enough new footage, and make it the champion if it is better.

    Both models are compared without labels on held-out footage, or on a labelled benchmark if one is given.

    Args:
        sources: Videos, folders, globs or URIs to ingest first.
        dataset: Path or URI of the dataset.
        model: Name in MLflow's model registry.
        experiment: The preset; by default the champion's, else ``gwm``, or for static cameras ``realtime``.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        anew: Start like a first training instead of from the champion. Either way, old and new footage is used.
        min_new_percent: Skip retraining while fewer of the dataset's frames are new, unless they have drifted.
        benchmark: A labelled benchmark that decides the promotion.
        root: Folder of the benchmark.
        force: Train even if there is not enough new footage.
        allow_empty: Do not fail if there is no footage; for schedules that watch a folder.
        weights: Path or URI of custom weights for the optical flow estimator.
        exclude: Globs of the files and folders in ``sources`` to skip.
        keep_everything: Store all frames of long videos instead of excerpts, even if the dataset has excerpts so far.

    Returns:
        The outcome and its reason.
    """
    named = check_request(experiment, overrides, benchmark, root)
    recipe = RecipeRequest(weights=weights, keep_recipe=True, excerpts=True)
    policy = IngestPolicy(exclude=tuple(exclude or ()))
    with ingested(sources, dataset, recipe, policy, allow_empty, keep_everything) as summary:
        version, given = summary["version"], overrides or []
        retrain = partial(_retrain, dataset, version, min_new_percent, anew, force)
        result = retrain(model, named, given, benchmark, root)
        if version is not None and needs_camera_model(find_champion(model), dataset, version, given):
            cameras = retrain(camera_model_name(model), REALTIME, camera_overrides(given), None, None)
            result["cameras"] = f"{camera_model_name(model)}: {cameras['outcome']}, {cameras['reason']}"
        return publish(result)


def _retrain(
    dataset: str,
    version: int | None,
    min_new_percent: float,
    anew: bool,
    force: bool,
    model: str,
    named: str | None,
    overrides: list[str],
    benchmark: str | None,
    root: str | None,
) -> dict[str, Any]:
    """Train and judge a challenger for one model name, if one is due."""
    champion = find_champion(model)
    is_due, cause = should_retrain(model, dataset, version, min_new_percent)
    if version is None or not (is_due or force):
        return {"outcome": "nothing new", "reason": cause, "dataset_version": version, "champion": champion}
    experiment = named or choose_experiment(champion, dataset, version, overrides)
    overrides = overrides if named else inherit_overrides(champion, experiment, overrides)
    initial = (
        None if anew or champion is None else choose_initial_model(champion, experiment, overrides, dataset, version)
    )
    if not force:
        version = version_to_train(model, experiment, overrides, dataset, version, initial)
    trained = train_challenger(model, experiment, overrides, dataset, version, initial, force)
    decision = judge(model, trained["registered"], dataset, version, benchmark, root, trained.get("first_evidence"))
    clean_up(model, trained["model"])
    page = f"runs:/{trained['mlflow_run']}/report/{trained['page'].rpartition('/')[2]}"  # the run's folder is gone
    return {**decision, "cause": cause if is_due else "asked for", "verdict": trained["verdict"], "page": page}


@task(**retried(2, 10))
def check_request(
    experiment: str | None, overrides: list[str] | None, benchmark: str | None, root: str | None
) -> str | None:
    """Validate the request before hours of training, and return the preset that it names, if any.

    Raises ConfigError or DatasetError.
    """
    require_benchmark(benchmark, root)
    if not experiment or experiment == AUTO:
        return None
    load_experiment(experiment, EXPERIMENTS, overrides or [])
    return experiment


@task(**retried(2, 10))
def find_champion(model: str) -> str | None:
    """Return the champion as ``models:/NAME/VERSION``, which unlike the alias can not move; None if there is none."""
    found = find_alias(load_settings(), name=model, alias=CHAMPION)
    return found.reference if found else None


@task(**retried(2, 10))
def should_retrain(model: str, dataset: str, version: int | None, min_new_percent: float) -> tuple[bool, str]:
    """Return whether the new footage justifies retraining, and why.

    Less than ``min_new_percent`` suffices if it has drifted from the champion's training data. Drift is tested here
    again, because another run may have ingested the footage, and its event may have been lost.
    """
    if version is None:
        return False, "there is no footage yet"
    now = open_dataset(dataset, version)
    new = 100 * new_share(now, last_judged_version(read_decisions(model, load_settings()), now))
    if not 0 < new < min_new_percent:
        return new > 0, f"{new:.1f} % of the frames are new"
    report = compare_footage(dataset)
    if report is not None and report.has_drifted:
        return True, f"footage has changed: {report.sentence}"
    return (
        False,
        f"{new:.1f} % of the frames are new; retraining needs {min_new_percent:g} % (--min-new, min_new_percent)",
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
    champion = find_champion(model)  # a user may have promoted another version during the training
    evidence = (None if champion else first_evidence) or compare(
        challenger, champion, dataset, version, benchmark, root
    )
    return decide_promotion(model, challenger, champion, dataset, version, evidence)


def compare(
    challenger: str,
    champion: str | None,
    dataset: str,
    version: int,
    benchmark: str | None,
    root: str | None,
) -> Evidence:
    """Measure both models on the same held-out footage, and on the benchmark if there is one."""
    references = [challenger, *([champion] if champion else [])]
    folders = [find_model.with_options(**retried(2, 10))(reference) for reference in references]
    evidence = measure_models(folders, dataset, version)
    if benchmark is None or root is None:
        return evidence
    challenger_j, *champion_j = [
        score_sequences(folder, reference, benchmark, root, None, None, None)["by_name"]
        for folder, reference in zip(folders, references, strict=True)
    ]
    labelled = BenchmarkScores(name=benchmark, challenger=challenger_j, champion=champion_j[0] if champion_j else {})
    return replace(evidence, benchmark=labelled)


@task(**retried(10))
def measure_models(folders: list[str], dataset: str, version: int) -> Evidence:
    """Measure the masks of the models on the held-out footage."""
    with Progress("compare models", key="compare") as progress:
        return gather_evidence(
            folders,
            dataset,
            version,
            device=select_device(load_settings()),
            on_progress=progress,
        )


@task(**retried(2, 10))
def decide_promotion(
    model: str, challenger: str, champion: str | None, dataset: str, version: int, evidence: Evidence
) -> dict[str, Any]:
    """Apply the promotion gate, record the decision, move the aliases, and emit an event."""
    rule = GateRule()
    decision = decide(evidence, rule)
    pin = open_dataset(dataset, version).pin
    record = apply_decision(
        DecisionRecord(
            key=challenger,
            kind="gate",
            model=model,
            challenger=challenger,
            champion=champion,
            promoted=decision.promote,
            reason=decision.reason,
            dataset=pin.uri,
            dataset_version=version,
            dataset_content=pin.content,
            evidence=evidence,
            rule=rule,
        ),
        load_settings(),
    )
    return {
        "outcome": emit_decision(record),
        "reason": explain(record),
        "challenger": challenger,
        "champion": champion,
        "dataset_version": version,
    }


@task(**retried(2, 10))
def clean_up(model: str, trained_model: str) -> None:
    """Free disk space: delete the checkpoints of judged and abandoned trainings, and old rejected versions.

    A retraining is abandoned if it failed, or if the next run had another champion or other settings.
    """
    settings = load_settings()
    discard_training(trained_model)
    discard_idle_trainings(settings.runs_root, training_id_prefix(model), ABANDONED_AFTER)
    delete_rejected_versions(model, settings)


@task
def publish(result: dict[str, Any]) -> dict[str, Any]:
    """Log the result and attach it to the flow run as a table."""
    publish_facts(result, key="retraining", description=f"Retraining: {result['outcome']}")
    return result
