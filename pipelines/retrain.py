"""Flow ``retrain-on-new-footage``: ingest new footage, train on from the champion, and keep the better model.

Whether enough is new is read from the dataset and from the decisions in MLflow, not from this run's ingest. So if a run
was killed after its ingest, the next one trains on that footage, and no challenger is decided on twice.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from datetime import timedelta
from typing import Any
from uuid import NAMESPACE_URL, uuid5

from prefect import flow, task
from prefect.events import emit_event
from prefect.runtime import flow_run

from pipelines.evaluate import BenchmarkName, find_model, require_benchmark, score_sequences
from pipelines.ingest import compare_footage, ingest_footage
from pipelines.runtime import EXPERIMENTS, Progress, fitting_preset, load_settings, publish_facts, retried
from pipelines.runtime.parameters import Preset
from pipelines.train import run_training
from tasks.compute import own_device
from tasks.dataset import open_dataset
from tasks.experiment import load_experiment
from tasks.ingest_options import RecipeRequest
from tasks.promotion import (
    BenchmarkScores,
    DecisionRecord,
    Evidence,
    GateRule,
    carry_out,
    decide,
    forget_refused,
    gather_evidence,
    new_share,
    read_decisions,
)
from tasks.storage import location
from tasks.tracking import CHAMPION, find_alias, read_experiment, resolve_model
from tasks.training import (
    default_training_id,
    discard_idle_trainings,
    discard_training,
    percent_to_hold_out,
)

GIVEN_UP_AFTER = timedelta(days=1)

MIN_NEW_PERCENT = 25.0
"""New frames that are worth a training. With 5 % the gate kept out four of nine challengers of a month: they gained too
little for it to see, 0.6 to 2.2 J."""


@flow(name="retrain-on-new-footage")
def retrain_on_new_footage(
    sources: list[str],
    dataset: str,
    model: str = "gwm",
    experiment: Preset | None = None,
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

    Both are compared on footage that is never trained on, without a label; a benchmark with labels decides where one is
    given. Returns what was done and why.

    experiment: preset; None takes what fits the machine.
    anew: train from the start, not on from the champion; in both cases on all footage, old and new.
    min_new_percent: new frames that are worth a training, as a share of the dataset. force: train in any case.
    weights: path or URI of the optical flow estimator's weights, if they are your own.
    """
    experiment = check_request(experiment, overrides, benchmark, root)
    ingested = ingest_footage.fn(  # a flow run of its own would wait for Prefect's server when it ends
        sources, dataset, RecipeRequest(weights=weights, keep_recipe=True), allow_empty=allow_empty
    )
    version, champion = ingested["version"], find_champion(model)
    is_worth_it, cause = weigh_footage(model, dataset, version, min_new_percent)
    if version is None or not (is_worth_it or force):
        return tell({"outcome": "nothing new", "reason": cause, "dataset_version": version, "champion": champion})
    initial = None if anew or champion is None else find_start(champion, experiment, overrides or [])
    trained = train_challenger(model, experiment, overrides or [], dataset, version, initial, force)
    champion = find_champion(model)  # again: a person may have chosen another one while the training ran
    evidence = compare(trained["registered"], champion, dataset, version, benchmark, root)
    decision = conclude(model, trained["registered"], champion, dataset, version, evidence)
    clean_up(model, trained["model"])
    return tell({**decision, "cause": cause if is_worth_it else "asked for"})


@task(**retried(2, 10))
def check_request(experiment: str | None, overrides: list[str] | None, benchmark: str | None, root: str | None) -> str:
    """Return the preset to train.

    Raises ConfigError or DatasetError now: a misspelt key or a missing benchmark would stop the flow after hours.
    """
    experiment = experiment or fitting_preset(load_settings())
    load_experiment(experiment, EXPERIMENTS, overrides or [])
    require_benchmark(benchmark, root)
    return experiment


@task(**retried(2, 10))
def find_champion(model: str) -> str | None:
    """Return ``models:/NAME/VERSION`` of the model in use, which an alias would not pin; None for the first one."""
    found = find_alias(load_settings(), name=model, alias=CHAMPION)
    return found.reference if found else None


@task(**retried(2, 10))
def find_start(champion: str, experiment: str, overrides: list[str]) -> str | None:
    """Return the champion to train on from; None where the preset is of another method, which has to begin anew."""
    trained = read_experiment(location(resolve_model(champion, load_settings())))
    return champion if trained.method.name == load_experiment(experiment, EXPERIMENTS, overrides).method.name else None


@task(**retried(2, 10))
def weigh_footage(model: str, dataset: str, version: int | None, min_new_percent: float) -> tuple[bool, str]:
    """Return whether the footage is worth a training, and why.

    Little of it is when it differs from what the champion knows. That is looked at here, whoever ingested the footage
    and whether or not its event arrived.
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
    enough = f"{min_new_percent:g} % are worth a training (--min-new, min_new_percent)"
    return False, f"{new:.1f} % of the frames are new, {enough}: nothing is trained"


@task(**retried(2, 10))
def hold_out_videos(dataset: str, version: int) -> str:
    """Return the setting by which some videos are never trained on, so that models can be compared on them."""
    return f"data.held_out_percent={percent_to_hold_out(open_dataset(dataset, version))}"


def train_challenger(
    model: str, experiment: str, overrides: list[str], dataset: str, version: int, initial: str | None, force: bool
) -> dict[str, Any]:
    """Train on all footage but the videos held out. force: do so anew, though the same training was done before."""
    settings = [*overrides, hold_out_videos(dataset, version)]
    config = load_experiment(experiment, EXPERIMENTS, settings)
    training = flow_run.id if force else default_training_id(config, dataset, version, initial)
    name = f"{name_retrainings(model)}{training}"
    return run_training(experiment, settings, dataset, version, initial, model, name, must_register=True)


def name_retrainings(model: str) -> str:
    """Return what the training ids of this model's retrainings begin with; names have letters that ids may not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"


def compare(
    challenger: str,
    champion: str | None,
    dataset: str,
    version: int,
    benchmark: str | None,
    root: str | None,
) -> Evidence:
    """Let both models segment the same footage, and the benchmark's if there is one."""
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
    """Measure what the models make of the footage that neither was trained on."""
    with Progress("compare models", key="compare") as progress:
        return gather_evidence(
            folders,
            dataset,
            version,
            percent=percent_to_hold_out(open_dataset(dataset, version)),
            device=own_device(load_settings()),
            on_progress=progress,
        )


@task(**retried(2, 10))
def conclude(
    model: str, challenger: str, champion: str | None, dataset: str, version: int, evidence: Evidence
) -> dict[str, Any]:
    """Decide, move the aliases, record it, and tell whoever listens."""
    rule = GateRule()
    decision = decide(evidence, rule)
    record = carry_out(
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
    outcome = "promoted" if record.promoted else "kept"
    emit_event(
        f"model.{outcome}",
        {"prefect.resource.id": f"model.{model}"},
        payload={"challenger": challenger, "champion": champion, "reason": record.reason},
        id=uuid5(NAMESPACE_URL, record.key),  # so that a retry does not notify twice
    )
    return {
        "outcome": outcome,
        "reason": record.reason,
        "challenger": challenger,
        "champion": champion,
        "dataset_version": version,
    }


@task(**retried(2, 10))
def clean_up(model: str, trained_model: str) -> None:
    """Delete the checkpoints of what was decided on or given up, and versions refused long ago: they fill any disk.

    Given up is a retraining that was cut short and that the next run did not continue, since it found more footage.
    """
    settings = load_settings()
    discard_training(trained_model)
    discard_idle_trainings(settings.runs_root, name_retrainings(model), GIVEN_UP_AFTER)
    forget_refused(model, settings)


@task
def tell(result: dict[str, Any]) -> dict[str, Any]:
    """Attach the result to the flow run as a table."""
    publish_facts(result, key="retraining", description=f"Retraining: {result['outcome']}")
    return result
