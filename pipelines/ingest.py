"""Flow ``ingest-footage``: write new footage into a new version of a dataset, and report why each video was skipped."""

from __future__ import annotations

import glob
import logging
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from prefect import flow, get_run_logger, task
from prefect.events import emit_event
from prefect.utilities.annotations import opaque

from pipelines.runtime.environment import load_settings
from pipelines.runtime.lock import dataset_lock
from pipelines.runtime.progress import Progress, log_step, publish_table
from pipelines.runtime.retries import read_pending_sources, retried
from tasks.annotations.folder import read_label_folder
from tasks.annotations.ingest import LabelSummary, ingest_labels
from tasks.base.errors import ErrorBudgetError, GwmError, InputError
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.text import plural
from tasks.dataset.catalog import present_recipes
from tasks.dataset.kept import kept_sentence
from tasks.dataset.recipe import Recipe
from tasks.footage.search import SKIP_REASONS
from tasks.ingest.cost import size_notice
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.outcome import IngestSummary, VideoOutcome, over_budget
from tasks.ingest.plan import IngestPlan
from tasks.ingest.recipes import make_recipe

if TYPE_CHECKING:
    from tasks.promotion.drift import DriftReport

logger = logging.getLogger(__name__)

_deferred = ContextVar[ExitStack | None]("deferred", default=None)

MAX_ROWS = 500
"""A table lists at most this many videos, rejected ones first."""

_MAX_WARNINGS = 20

_Value = TypeVar("_Value")

_FULL_RECIPE_NOTICE = (
    "this dataset stores every frame and its optical flow at full size, about 4 GB per minute of 1080p; "
    "--excerpts is enough for the default training, and far cheaper"
)


@contextmanager
def growth_deferred() -> Iterator[None]:
    """Emit the events of a block when it ends, also in an error, so that the masks do not compete with a training."""
    with ExitStack() as events:
        events.callback(_deferred.reset, _deferred.set(events))
        yield


def emit_growth(summary: dict[str, Any], dataset: str) -> None:
    """Emit ``dataset.grown`` if footage was added."""
    if not summary["num_ingested"]:
        return
    payload = {"dataset": dataset, "version": summary["version"], "num_ingested": summary["num_ingested"]}
    emit = partial(emit_event, "dataset.grown", resource={"prefect.resource.id": f"dataset.{dataset}"}, payload=payload)
    if events := _deferred.get():
        events.callback(emit)
    else:
        emit()


@flow(name="ingest-footage")
def ingest_footage(
    sources: list[str],
    dataset: str,
    recipe: RecipeRequest = RecipeRequest(),  # noqa: B008 - it is frozen, and Prefect's form shows its defaults
    policy: IngestPolicy = IngestPolicy(),  # noqa: B008
    allow_empty: bool = False,
    keep_everything: bool = False,
    labels: str | None = None,
) -> dict[str, Any]:
    """Ingest the new footage in ``sources`` into ``dataset``.

    A deployment's run also covers the sources of earlier runs that failed, crashed or were cancelled.

    Args:
        sources: Videos, folders, globs or URIs.
        dataset: Path or URI of the dataset.
        recipe: How frames are decoded and optical flow is computed.
        policy: What to prune and retry, and how many rejections to tolerate.
        allow_empty: Do not fail if there is no footage; for schedules that watch a folder.
        keep_everything: Store all frames of long videos instead of excerpts, even if the dataset has excerpts so far.
        labels: Folder of labelled frames, which the dataset keeps with the footage around them.

    Returns:
        Counts, the dataset version, the outcomes of up to ``MAX_ROWS`` videos, and the drift of the new footage from
        the champion's training data.

    Raises:
        ErrorBudgetError: More videos were rejected than the policy allows. Everything is recorded first.
    """
    sources = add_unseen(sources, dataset)
    if labels:
        policy = replace(policy, exclude=(*policy.exclude, *find_masks(labels)))
    with dataset_lock(dataset):
        chosen = choose_recipe(recipe, dataset, keep_everything)
        plan = plan_videos(sources, dataset, chosen, policy, allow_empty)
        outcome = ingest_videos(_opaque(plan), dataset, recipe.weights)
        has_labels = labels and outcome.version is not None
        added = (
            add_labels(labels, dataset, sources, policy.prune, allow_empty, wait_for=[_opaque(outcome)])
            if has_labels
            else None
        )
    summary = report_ingest(_opaque(outcome), dataset, added)
    try:
        summary["drift"] = detect_drift(dataset, summary["num_ingested"], wait_for=[summary])
    finally:
        emit_growth(summary, dataset)
    if over := over_budget(summary["num_ingested"], summary["num_rejected"], policy.max_rejected):
        raise ErrorBudgetError(over, summary)
    return summary


@task(**retried(2, 10))
def add_unseen(sources: list[str], dataset: str) -> list[str]:
    """Add the sources of earlier runs that did not complete, such as those that an event named."""
    unseen = [source for source in read_pending_sources(dataset) if source not in sources]
    if unseen:
        get_run_logger().info("adding the sources of runs that did not complete: %s", ", ".join(unseen))
    return [*sources, *unseen]


@task(**retried(2, 10))
def find_masks(labels: str) -> list[str]:
    """Return globs of the labels' folders of masks, which are no footage. A missing folder fails before the ingest."""
    return sorted(map(glob.escape, read_label_folder(labels).mask_folders))


@task(**retried(5, 30))
def add_labels(labels: str, dataset: str, sources: list[str], prune: bool, allow_empty: bool) -> LabelSummary:
    """Store the labelled frames, and warn of each file whose labels are not used."""
    with Progress("store labels", key="labels") as progress:
        found = read_label_folder(labels)
        summary = ingest_labels(found, dataset, sources, prune=prune, allow_empty=allow_empty, on_progress=progress)
    for problem in summary.problems[:_MAX_WARNINGS]:
        logger.warning("labels are not used: %s", problem)
    if rows := [{"problem": each} for each in summary.problems[:MAX_ROWS]]:
        publish_table(rows, key="unused-labels", description="Labels that are not used")
    return summary


@task(**retried(2, 10))
def choose_recipe(request: RecipeRequest, dataset: str, keep_everything: bool = False) -> Recipe:
    """Resolve the recipe. This fetches the estimator's weights, so that missing weights fail the flow early."""
    if request == RecipeRequest() and not present_recipes(dataset):
        logger.warning(_FULL_RECIPE_NOTICE)
    return make_recipe(request, dataset, keep_everything=keep_everything)


@task(persist_result=False, **retried(5, 30))  # a pickled plan holds the secrets of its URIs
def plan_videos(
    sources: list[str], dataset: str, recipe: Recipe, policy: IngestPolicy, allow_empty: bool
) -> IngestPlan:
    """Find and hash the footage, and compare it with the dataset."""
    try:
        with Progress("read footage", key="plan") as progress:
            return prepare_ingest(
                sources, dataset, recipe, policy=policy, on_progress=progress, settings=load_settings()
            )
    except InputError as error:
        if not allow_empty:
            raise
        get_run_logger().warning("nothing to ingest: %s", error)
        return IngestPlan(recipe=recipe, videos=(), policy=policy)


@task(**retried(5, 60))
def ingest_videos(plan: IngestPlan, dataset: str, weights: str | None) -> IngestSummary:
    """Run the plan in Ray actors; a retry processes only the videos that are not published yet."""
    started = time.monotonic()
    finished = Counter[str]()
    total = len(plan.to_ingest)
    if notice := size_notice(plan.to_ingest, plan.recipe):
        logger.warning("%s", notice)
    with Progress("ingest", key="ingest") as progress:

        def report(outcome: VideoOutcome) -> None:
            if outcome.kept:
                get_run_logger().info("%s: %s", outcome.clip, outcome.kept)
            finished.update(videos=1, frames=outcome.num_frames, bytes=outcome.num_bytes)
            finished[outcome.status] += 1
            progress(
                finished["videos"], total, f"{_speed(finished, total, time.monotonic() - started)}, {outcome.clip}"
            )

        return run_ingest(plan, dataset, load_settings(), weights=weights, on_video=report)


def _speed(finished: Counter[str], num_videos: int, seconds: float) -> str:
    """Return a line with frames and megabytes per second, the number of rejections, and the time left."""
    left = timedelta(seconds=round(seconds / finished["videos"] * (num_videos - finished["videos"])))
    return (
        f"{finished['frames'] / seconds:.1f} frames/s, {finished['bytes'] / seconds / 1e6:.1f} MB/s, "
        f"{finished['rejected']} rejected, {left} left"
    )


@task(**retried(2, 10))
def report_ingest(outcome: IngestSummary, dataset: str, labels: LabelSummary | None = None) -> dict[str, Any]:
    """Log the summary and how much of its footage the dataset holds, attach it to the flow run, and return it."""
    summary = _plain_summary(outcome) | {"kept": kept_sentence(dataset)}
    if labels:
        unused = f"; {plural(len(labels.problems), 'problem')} with others, see the warnings" if labels.problems else ""
        summary |= {
            "version": labels.version,
            "labels": labels.sentence + unused,
            "label_problems": labels.problems[:MAX_ROWS],
        }
    counts = [f"{kind} {outcome.num(kind)}" for kind in ("ingested", "rejected", "skipped")]
    counts += [f"{kind} {outcome.num(kind)}" for kind in ("renamed", "removed") if outcome.num(kind)]
    counts += [f"left out {kind} ({n})" for kind, n in outcome.ignored_files.items() if kind in SKIP_REASONS]
    version = "is empty" if outcome.version is None else f"is at version {summary['version']}"
    publish_table(summary["videos"], key="ingest-videos", description="Outcome of each video")
    publish_table(summary["reasons"], key="ingest-reasons", description="Videos by outcome")
    log_step(f"{', '.join(counts)}; {dataset} {version}")
    for sentence in filter(None, (summary["kept"], summary.get("labels"))):
        log_step(sentence)
    return summary


def _plain_summary(summary: IngestSummary) -> dict[str, Any]:
    outcomes = summary.videos
    by_reason = Counter((outcome.status, outcome.explanation.partition(":")[0]) for outcome in outcomes)
    first = sorted(outcomes, key=lambda outcome: outcome.status != "rejected")[:MAX_ROWS]
    shown = ("source", "status", "explanation", "clip", "num_frames")
    return {
        "version": summary.version,
        "num_ingested": summary.num("ingested"),
        "num_skipped": summary.num("skipped"),
        "num_rejected": summary.num("rejected"),
        "num_renamed": summary.num("renamed"),
        "num_removed": summary.num("removed"),
        "num_frames": sum(outcome.num_frames for outcome in outcomes),
        "num_near_duplicates": sum(outcome.num_near_duplicates for outcome in outcomes),
        "ignored_files": dict(summary.ignored_files),
        "reasons": [
            {"status": status, "reason": reason, "videos": number} for (status, reason), number in by_reason.items()
        ],
        "videos": [{key: getattr(outcome, key) for key in shown} for outcome in first],
    }


@task(**retried(2, 10))
def detect_drift(dataset: str, num_added: int) -> dict[str, Any] | None:
    """Compare new footage with the champion's training data, and emit ``footage.drifted`` if it differs.

    Returns None if nothing was added, or there is too little footage to compare.
    """
    report = compare_footage(dataset, num_added) if num_added else None
    if report is None:
        return None
    measures = [
        {"measure": compared.measure, "changed": compared.has_drifted, "finding": compared.sentence}
        for compared in report.comparisons
    ]
    publish_table(measures, key="drift", description=f"New footage: {report.sentence}. Plots: {report.page}")
    found = {
        "has_drifted": report.has_drifted,
        "sentence": report.sentence,
        "champion": report.champion,
        "page": report.page,
    }
    if report.has_drifted:
        payload = {**found, "dataset": dataset, "version": report.version, "recommendation": "retrain-on-new-footage"}
        emit_event("footage.drifted", resource={"prefect.resource.id": f"footage.{dataset}"}, payload=payload)
    return found


def compare_footage(dataset: str, num_added: int = 0) -> DriftReport | None:
    """Test the footage that is new to the champion for drift (``tasks.promotion.drift``).

    An error is only logged, because the ingest itself has succeeded.
    """
    from tasks.promotion.drift import footage_drift  # loads scipy.stats, which takes a second

    try:
        return footage_drift(dataset, load_settings(), num_added=num_added)
    except GwmError as error:
        get_run_logger().warning("new footage was not compared with the champion's: %s", error)
        return None


def _opaque(value: _Value) -> _Value:
    """Keep the edge to the task that returned a value, but stop Prefect from searching its thousands of videos."""
    return cast(_Value, opaque(value))
