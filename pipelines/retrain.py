"""Flow ``retrain-on-new-footage``: ingest new footage, fine-tune the champion, and promote the result if it is better.

The amount of new footage is computed from the dataset and the promotion decisions in MLflow, not from this run's
ingest. If a run is killed after its ingest, the next one therefore trains on that footage, and no challenger is judged
twice. Retrainings of one model take turns, so the later one trains only if footage is still new by then.

Labels are a second reason to retrain. Until a model that has learned from them is the champion, the label-free training
goes on as without them, so they cannot leave a user with a worse model.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from prefect import flow, task
from prefect.runtime import flow_run

from pipelines import training_steps as steps
from pipelines.evaluate import BenchmarkName, require_benchmark
from pipelines.ingest import compare_footage, growth_deferred, ingest_footage
from pipelines.resolve import (
    Retraining,
    TrainingRequest,
    camera_overrides,
    experiment_of,
    labelled_choice,
    suits_realtime,
    training_id_prefix,
)
from pipelines.runtime.environment import AUTO, EXPERIMENTS, load_settings
from pipelines.runtime.parameters import Natural, PresetOrAuto
from pipelines.runtime.retries import retried
from pipelines.train import describe_retraining, publish_retraining
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.ingest.recipes import is_camera_sample
from tasks.promotion.ledger import delete_rejected_versions, last_judged_version, new_share, read_decisions
from tasks.registry.registry import REALTIME
from tasks.registry.versions import camera_model_name
from tasks.training.state.job import pin_datasets
from tasks.training.state.run_folder import TakenOverError, discard_idle_trainings, discard_training, one_at_a_time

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
    workers: Natural | None = None,
    labels: str | None = None,
) -> dict[str, Any]:
    """Train a challenger if the dataset has enough new footage, and make it the champion if it is better.

    Both models are compared on held-out footage: by the dataset's labels, by a benchmark, or else without labels.

    Args:
        sources: Videos, folders, globs or URIs to ingest first.
        dataset: Path or URI of the dataset.
        model: Name in MLflow's model registry.
        experiment: The preset; by default ``gwm`` and ``detector``, unless the champion has another one. Samples of
            ``gwm watch`` get ``realtime``.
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
        workers: Number of training workers, each with a GPU if there are any; by default ``GWM_TRAIN_WORKERS``.
        labels: Folder of labelled frames to ingest. The dataset's labels teach the model, and decide its promotion.

    Returns:
        The outcome and its reason.
    """
    preset = check_request(experiment, overrides, benchmark, root) or AUTO
    recipe = RecipeRequest(weights=weights, keep_recipe=True, excerpts=True)
    policy = IngestPolicy(exclude=tuple(exclude or ()))
    request = TrainingRequest(datasets=[(dataset, None)], preset=preset, overrides=overrides or (), workers=workers)
    with growth_deferred(), ExitStack() as turn:
        # A subflow would block at its end while the Prefect server is down.
        ingested = ingest_footage.fn(sources, dataset, recipe, policy, allow_empty, keep_everything, labels)
        has_waited = turn.enter_context(one_at_a_time(f"models:/{model}", f"retraining of {model}", load_settings()))
        retrain = partial(_retrain, ingested=ingested, min_new_percent=min_new_percent, anew=anew, force=force)
        version = ingested["version"]
        review = version is not None and steps.review_champion(model, dataset, version, wait_for=[ingested])
        result = retrain(model, request, benchmark=benchmark, root=root) | ({"upgrade": review} if review else {})
        if has_waited and result["outcome"] == "nothing new":
            result["reason"] = f"another retraining of {model} has just ended, after which {result['reason']}"
        if version is not None:
            result |= _serve_cameras(model, request, version, retrain)
        if ingested["kept"]:
            result["footage"] = ingested["kept"]
        if ingested.get("labels"):
            result["labels"] = ingested["labels"]
        return publish_retraining(result)


def _serve_cameras(
    name: str, request: TrainingRequest, version: int, retrain: Callable[[str, TrainingRequest], dict[str, Any]]
) -> dict[str, str]:
    """Retrain a model for the cameras if they need one of their own, and decide which model they follow."""
    ((dataset, _),) = request.datasets
    facts = {}
    if needs_camera_model(steps.find_champion(name), dataset, version, list(map(str, request.overrides))):
        for_cameras = replace(request, preset=REALTIME, overrides=camera_overrides(request.overrides))
        cameras = retrain(camera_model_name(name), for_cameras)
        facts["cameras"] = f"{camera_model_name(name)}: {cameras['outcome']}, {cameras['reason']}"
    if streams := steps.compare_on_streams(name, dataset, version):
        facts["streams"] = streams
    return facts


def _retrain(name: str, request: TrainingRequest, *, ingested: dict[str, Any], **options: Any) -> dict[str, Any]:
    """Train the challengers of one model name that are due: a label-free one, and one that learns from labels."""
    ((dataset, _),) = request.datasets
    version = ingested["version"]

    def challenge(request: TrainingRequest, *, with_labels: bool = False) -> dict[str, Any]:
        return _challenge(name, request, ingested=ingested, with_labels=with_labels, **options)

    if version is None or not open_dataset(dataset, version).labels:
        return challenge(request)
    is_labelled, has_learned = plan_labels(name, request, version, wait_for=[ingested])
    results = [] if is_labelled and has_learned else [challenge(replace(request, ignores_labels=True))]
    results += [challenge(request, with_labels=True)] if is_labelled else []
    *earlier, result = [each for each in results if each["outcome"] != "nothing new"] or results[-1:]
    for each in earlier:
        result["label-free model"] = f"{each['challenger']}: {each['outcome']}, {each['reason']}"
    if record := steps.name_objects(name, dataset, version, wait_for=[result]):
        result["kinds"] = f"{record.challenger} is the champion: {record.reason}"
    return result


@task(**retried(2, 10))
def plan_labels(name: str, request: TrainingRequest, version: int) -> tuple[bool, bool]:
    """Return whether the request learns from the dataset's labels, and whether the champion has learned from any."""
    settings = load_settings()
    champion = steps.find_champion.fn(name)
    pins = pin_datasets([(request.datasets[0][0], version)])
    choice = labelled_choice(replace(request, retraining=Retraining(name=name, champion=champion)), pins, settings)
    return choice is not None, bool(champion and experiment_of(champion, settings).labels.num_frames)


def _challenge(
    name: str,
    request: TrainingRequest,
    *,
    ingested: dict[str, Any],
    min_new_percent: float,
    anew: bool,
    force: bool,
    benchmark: str | None = None,
    root: str | None = None,
    with_labels: bool = False,
) -> dict[str, Any]:
    """Train and judge a challenger for one model name, if one is due."""
    ((dataset, _),) = request.datasets
    version = ingested["version"]
    champion = steps.find_champion(name)
    is_due, cause = should_retrain(name, dataset, version, min_new_percent, with_labels, wait_for=[ingested])
    lost = steps.find_lost_champion(name) if champion is None and version is not None else None
    if lost:
        is_due = True
        cause = f"the files of the champion {lost} are missing or damaged"
    skipped = {"outcome": "nothing new", "reason": cause, "dataset_version": version, "champion": champion}
    if version is None or not (is_due or force):
        return skipped
    retraining = Retraining(name=name, champion=champion, lost_champion=lost, anew=anew)
    datasets = [(dataset, version if force else None)]
    # With an id of its own, it trains again even if the same training has finished.
    training_id = f"{flow_run.id}{'-labels' * with_labels}" if force else None
    request = replace(request, datasets=datasets, retraining=retraining, register_as=name, training_id=training_id)

    run = steps.resolve_request(request, wait_for=[cause])
    labels = steps.label_footage(run)
    try:
        model = steps.train_models(run, labels)
    except TakenOverError as error:  # by a machine that shares the runs, but not the home folder with its locks
        return skipped | {"reason": str(error)}
    comparison = steps.compare_with_baseline(run, model, steps.score_on_benchmark(model, benchmark, root))
    decision = steps.decide_promotion(run, model, comparison)
    assert decision is not None
    clean_up(name, model.model_uri, model.other_model_uri, wait_for=[decision])
    return describe_retraining(labels, model, comparison, decision, cause if is_due else "asked for")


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
def needs_camera_model(champion: str | None, dataset: str, version: int, overrides: list[str]) -> bool:
    """Return whether the dataset has samples of ``gwm watch --record``, but a champion that cannot stream."""
    has_samples = any(is_camera_sample(video.source) for video in open_dataset(dataset, version).videos)
    return (
        has_samples
        and champion is not None
        and experiment_of(champion, load_settings()).method.predictor not in ("student", "objects")
        and suits_realtime(camera_overrides(overrides))
    )


@task(**retried(2, 10))
def should_retrain(
    model: str, dataset: str, version: int | None, min_new_percent: float, with_labels: bool = False
) -> tuple[bool, str]:
    """Return whether the new footage justifies retraining, or ``with_labels`` the new labels, and why.

    Less than ``min_new_percent`` suffices if it has drifted from the champion's training data. Drift is tested here
    again, because another run may have ingested the footage, and its event may have been lost.
    """
    if version is None:
        return False, "there is no footage yet"
    now = open_dataset(dataset, version)
    decisions = [each for each in read_decisions(model, load_settings()) if each.used_labels or not with_labels]
    judged = last_judged_version(decisions, now)
    if with_labels and (judged is None or open_dataset(dataset, judged).labels_content != now.labels_content):
        return True, "the labels are new"
    new = 100 * new_share(now, judged)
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
def clean_up(model: str, trained_model: str, other_model: str | None = None) -> None:
    """Free disk space: delete the checkpoints of judged and abandoned trainings, and old rejected versions.

    A retraining is abandoned if it failed, or if the next run had another champion or other settings.
    """
    settings = load_settings()
    for model_uri in filter(None, (trained_model, other_model)):
        discard_training(model_uri)
    discard_idle_trainings(settings.runs_root, training_id_prefix(model), ABANDONED_AFTER)
    delete_rejected_versions(model, settings)
