"""Flow ``retrain-on-new-footage``: ingest new footage, fine-tune the champion, and promote the result if it is better.

The amount of new footage is computed from the dataset and the promotion decisions in MLflow, not from this run's
ingest. If a run is killed after its ingest, the next one therefore trains on that footage, and no challenger is judged
twice.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from datetime import timedelta
from typing import Any

from prefect import flow, task
from prefect.runtime import flow_run

from pipelines.evaluate import BenchmarkName, find_model, require_benchmark, score_sequences
from pipelines.ingest import compare_footage, ingested
from pipelines.resume import training_stages
from pipelines.runtime import (
    AUTO,
    EXPERIMENTS,
    Progress,
    default_preset,
    load_settings,
    log_step,
    publish_facts,
    retried,
)
from pipelines.runtime.parameters import PresetOrAuto
from pipelines.train import emit_decision, run_training
from tasks.compute import select_device
from tasks.dataset import open_dataset
from tasks.distillation import has_static_cameras, is_student, is_teacher_available
from tasks.errors import ConfigError
from tasks.experiment import ExperimentConfig, load_experiment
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
    new_share,
    read_decisions,
)
from tasks.registry import CHAMPION, find_alias, read_experiment, resolve_model, same_architecture
from tasks.storage import location
from tasks.training import (
    Pins,
    default_training_id,
    discard_idle_trainings,
    discard_training,
    interrupted_pins,
    percent_to_hold_out,
)

ABANDONED_AFTER = timedelta(days=1)

STUDENT = "realtime"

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
) -> dict[str, Any]:
    """Train a challenger if the dataset has enough new footage, and make it the champion if it is better.

    Both models are compared without labels on held-out footage, or on a labelled benchmark if one is given.

    Args:
        sources: Videos, folders, globs or URIs to ingest first.
        dataset: Path or URI of the dataset.
        model: Name in MLflow's model registry.
        experiment: The preset; by default ``realtime`` for static cameras, otherwise the one that fits the machine.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        anew: Train from scratch instead of fine-tuning the champion. Either way, old and new footage is used.
        min_new_percent: Skip retraining while fewer of the dataset's frames are new, unless they have drifted.
        benchmark: A labelled benchmark that decides the promotion.
        root: Folder of the benchmark.
        force: Train even if there is not enough new footage.
        allow_empty: Do not fail if there is no footage; for schedules that watch a folder.
        weights: Path or URI of custom weights for the optical flow estimator.

    Returns:
        The outcome and its reason.
    """
    named = check_request(experiment, overrides, benchmark, root)
    with ingested(
        sources, dataset, RecipeRequest(weights=weights, keep_recipe=True, keyframes=True), IngestPolicy(), allow_empty
    ) as summary:
        version, champion = summary["version"], find_champion(model)
        is_due, cause = should_retrain(model, dataset, version, min_new_percent)
        if version is None or not (is_due or force):
            return publish(
                {"outcome": "nothing new", "reason": cause, "dataset_version": version, "champion": champion}
            )
        experiment = named or choose_experiment(champion, dataset, version, overrides or [])
        initial = (
            None
            if anew or champion is None
            else choose_initial_model(champion, experiment, overrides or [], dataset, version)
        )
        if not force:
            version = version_to_train(model, experiment, overrides or [], dataset, version, initial)
        trained = train_challenger(model, experiment, overrides or [], dataset, version, initial, force)
        decision = judge(model, trained["registered"], dataset, version, benchmark, root)
        clean_up(model, trained["model"])
        return publish({**decision, "cause": cause if is_due else "asked for"})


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
def choose_experiment(champion: str | None, dataset: str, version: int, overrides: list[str]) -> str:
    """Return ``realtime`` if the champion is a student, or if the first model is trained on static cameras.

    Otherwise, and if the overrides are those of another method, return the preset that fits the machine.
    """
    settings = load_settings()
    try:
        student = load_experiment(STUDENT, EXPERIMENTS, overrides)
    except ConfigError:
        return default_preset(settings)
    if champion is not None:
        wins = is_student(read_experiment(location(resolve_model(champion, settings))))
    else:
        wins = has_static_cameras(open_dataset(dataset, version)) and is_teacher_available(student)
    return STUDENT if wins else default_preset(settings)


@task(**retried(2, 10))
def find_champion(model: str) -> str | None:
    """Return the champion as ``models:/NAME/VERSION``, which unlike the alias can not move; None if there is none."""
    found = find_alias(load_settings(), name=model, alias=CHAMPION)
    return found.reference if found else None


@task(**retried(2, 10))
def choose_initial_model(
    champion: str, experiment: str, overrides: list[str], dataset: str, version: int
) -> str | None:
    """Return the champion to fine-tune; None if the preset has another architecture and must start from scratch.

    A legacy student of moving cameras is fine-tuned all the same, because today's student needs static ones.
    """
    trained = read_experiment(location(resolve_model(champion, load_settings())))
    wanted = load_experiment(experiment, EXPERIMENTS, overrides)
    if same_architecture(trained, wanted):
        return champion
    is_legacy = is_student(wanted) and is_student(trained) and not trained.method.is_causal
    return champion if is_legacy and not has_static_cameras(open_dataset(dataset, version)) else None


@task(**retried(2, 10))
def should_retrain(model: str, dataset: str, version: int | None, min_new_percent: float) -> tuple[bool, str]:
    """Return whether the new footage justifies retraining, and why.

    Less than ``min_new_percent`` suffices if it has drifted from the champion's training data. Drift is tested here
    again, because another run may have ingested the footage, and its event may have been lost.
    """
    if version is None:
        return False, "there is no footage yet"
    now = open_dataset(dataset, version)
    seen = [record.dataset_version for record in read_decisions(model, load_settings()) if record.dataset == now.uri]
    new = 100 * new_share(now, seen[0] if seen else None)
    if not 0 < new < min_new_percent:
        return new > 0, f"{new:.1f} % of the frames are new"
    report = compare_footage(dataset)
    if report is not None and report.has_drifted:
        return True, f"footage has changed: {report.sentence}"
    return (
        False,
        f"{new:.1f} % of the frames are new; retraining needs {min_new_percent:g} % (--min-new, min_new_percent)",
    )


@task(**retried(2, 10))
def hold_out_videos(dataset: str, version: int) -> str:
    """Return the override that holds some videos out of training, so that models can be compared on them."""
    return f"data.held_out_percent={percent_to_hold_out(open_dataset(dataset, version))}"


def challenger_overrides(experiment: str, overrides: list[str], dataset: str, version: int) -> list[str]:
    """Return ``overrides`` with those that keep the held-out footage out of training."""
    holds_out_windows = is_student(load_experiment(experiment, EXPERIMENTS, overrides))
    return overrides if holds_out_windows else [*overrides, hold_out_videos(dataset, version)]


@task(**retried(2, 10))
def version_to_train(
    model: str, experiment: str, overrides: list[str], dataset: str, latest: int, initial: str | None
) -> int:
    """Return the version of the same retraining if it was interrupted since the last decision, else ``latest``."""

    def stages_of(pins: Pins) -> tuple[ExperimentConfig, ...]:
        if not judged < pins[0].version <= latest:
            return ()
        return training_stages(
            experiment, challenger_overrides(experiment, overrides, dataset, pins[0].version), pins, initial
        )

    settings, uri = load_settings(), open_dataset(dataset, latest).uri
    judged = next(
        (record.dataset_version or 0 for record in read_decisions(model, settings) if record.dataset == uri), -1
    )
    name = training_id_prefix(model) + load_experiment(experiment, EXPERIMENTS, overrides).name
    started = interrupted_pins(settings.runs_root, name, [uri], stages_of, initial)
    if started and started[0].version != latest:
        log_step(f"resuming the interrupted retraining on {started[0]}; newer footage is left for the next run")
    return started[0].version if started else latest


def train_challenger(
    model: str, experiment: str, overrides: list[str], dataset: str, version: int, initial: str | None, force: bool
) -> dict[str, Any]:
    """Train on all but the held-out footage. With ``force``, train again even if the same training has finished."""
    log_step(f"training a challenger from {initial or 'scratch'}")
    settings = challenger_overrides(experiment, overrides, dataset, version)
    config = load_experiment(experiment, EXPERIMENTS, settings)
    training = flow_run.id if force else default_training_id(config, dataset, version, initial)
    name = f"{training_id_prefix(model)}{training}"
    return run_training(experiment, settings, dataset, version, initial, model, name, must_register=True)


def training_id_prefix(model: str) -> str:
    """Return the prefix of this model's retraining ids: a hash, as model names allow characters that ids do not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"


def judge(
    model: str, challenger: str, dataset: str, version: int, benchmark: str | None, root: str | None
) -> dict[str, Any]:
    """Compare the challenger with the current champion, and apply the promotion gate."""
    champion = find_champion(model)  # a user may have promoted another version during the training
    evidence = compare(challenger, champion, dataset, version, benchmark, root)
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
            percent=percent_to_hold_out(open_dataset(dataset, version)),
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
    record = apply_decision(
        DecisionRecord(
            key=challenger,
            kind="gate",
            model=model,
            challenger=challenger,
            champion=champion,
            promoted=decision.promote,
            reason=decision.reason,
            dataset=open_dataset(dataset, version).uri,
            dataset_version=version,
            evidence=evidence,
            rule=rule,
        ),
        load_settings(),
    )
    return {
        "outcome": emit_decision(record),
        "reason": record.reason,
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
