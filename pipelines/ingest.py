"""Flow ``ingest-footage``: write new footage into a new version of a dataset, and report why each video was skipped."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, cast

from prefect import flow, get_run_logger, task
from prefect.events import emit_event
from prefect.utilities.annotations import quote

from pipelines._legacy.parameters import fields_by_name
from pipelines.runtime import (
    Progress,
    dataset_lock,
    load_settings,
    log_step,
    publish_table,
    read_pending_sources,
    retried,
)
from tasks.dataset import Recipe, present_recipes
from tasks.dataset.kept import kept_sentence
from tasks.errors import ErrorBudgetError, GwmError, InputError
from tasks.footage import SKIP_REASONS
from tasks.ingest import (
    IngestPlan,
    IngestSummary,
    VideoOutcome,
    make_recipe,
    over_budget,
    prepare_ingest,
    run_ingest,
    size_notice,
)
from tasks.ingest_options import IngestPolicy, RecipeRequest

if TYPE_CHECKING:
    from tasks.inspection.drift import DriftReport

logger = logging.getLogger(__name__)

Value = TypeVar("Value")
MAX_ROWS = 500
"""A table lists at most this many videos, rejected ones first."""

_FULL_RECIPE_NOTICE = (
    "this dataset stores every frame and its optical flow at full size, about 4 GB per minute of 1080p; "
    "--excerpts is enough for the default training, and far cheaper"
)


@flow(name="ingest-footage")
@fields_by_name(recipe=RecipeRequest, policy=IngestPolicy)
def ingest_footage(
    sources: list[str],
    dataset: str,
    recipe: RecipeRequest = RecipeRequest(),  # noqa: B008 - it is frozen, and Prefect's form shows its defaults
    policy: IngestPolicy = IngestPolicy(),  # noqa: B008
    allow_empty: bool = False,
    keep_everything: bool = False,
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

    Returns:
        Counts, the dataset version, the outcomes of up to ``MAX_ROWS`` videos, and the drift of the new footage from
        the champion's training data.

    Raises:
        ErrorBudgetError: More videos were rejected than the policy allows. Everything is recorded first.
    """
    with ingested(sources, dataset, recipe, policy, allow_empty, keep_everything) as summary:
        return summary


@contextmanager
def ingested(
    sources: list[str],
    dataset: str,
    recipe: RecipeRequest,
    policy: IngestPolicy,
    allow_empty: bool,
    keep_everything: bool = False,
) -> Iterator[dict[str, Any]]:
    """Ingest and yield the summary. If footage was added, emit ``dataset.grown`` when the block ends, also in an error.

    The event starts ``segment-dataset``, which would compete with a training in the block. This is not a
    subflow, which would block at its end while the Prefect server is down.
    """
    sources = add_unseen(sources, dataset)
    with dataset_lock(dataset):
        plan = plan_videos(sources, dataset, choose_recipe(recipe, dataset, keep_everything), policy, allow_empty)
        if recipe == RecipeRequest() and not present_recipes(dataset):
            get_run_logger().warning(_FULL_RECIPE_NOTICE)
        summary = describe_ingest(ingest_videos(_quoted(plan), dataset, recipe.weights))
    summary["kept"] = _describe_kept(dataset)
    publish_ingest(summary, dataset)
    try:
        summary["drift"] = detect_drift(dataset, summary["num_ingested"])
        if over := over_budget(summary["num_ingested"], summary["num_rejected"], policy.max_rejected):
            raise ErrorBudgetError(over, summary)
        yield summary
    finally:
        emit_growth(summary, dataset)


@task(**retried(2, 10))
def add_unseen(sources: list[str], dataset: str) -> list[str]:
    """Add the sources of earlier runs that did not complete, such as those that an event named."""
    unseen = [source for source in read_pending_sources(dataset) if source not in sources]
    if unseen:
        get_run_logger().info("adding the sources of runs that did not complete: %s", ", ".join(unseen))
    return [*sources, *unseen]


@task(**retried(2, 10))
def choose_recipe(request: RecipeRequest, dataset: str, keep_everything: bool = False) -> Recipe:
    """Resolve the recipe. This fetches the estimator's weights, so that missing weights fail the flow early."""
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
    rates = IngestRates()
    total = len(plan.to_ingest)
    if notice := size_notice(plan.to_ingest, plan.recipe):
        logger.warning("%s", notice)
    with Progress("ingest", key="ingest") as progress:

        def report(outcome: VideoOutcome) -> None:
            if outcome.kept:
                get_run_logger().info("%s: %s", outcome.clip, outcome.kept)
            progress(rates.add(outcome), total, f"{rates.line(total)}, {outcome.clip}")

        return run_ingest(plan, dataset, load_settings(), weights=weights, on_video=report)


@task(**retried(2, 10))
def _describe_kept(dataset: str) -> str | None:
    """Return how much of its footage the dataset holds, and how to keep more; None if it is empty."""
    return kept_sentence(dataset)


@task
def publish_ingest(summary: dict[str, Any], dataset: str) -> None:
    """Log the outcome, and attach it to the flow run as two tables."""
    counts = [f"{kind} {summary[f'num_{kind}']}" for kind in ("ingested", "rejected", "skipped")]
    counts += [f"{kind} {summary[f'num_{kind}']}" for kind in ("renamed", "removed") if summary[f"num_{kind}"]]
    counts += [f"left out {kind} ({n})" for kind, n in summary["ignored_files"].items() if kind in SKIP_REASONS]
    version = "is empty" if summary["version"] is None else f"is at version {summary['version']}"
    publish_table(summary["videos"], key="ingest-videos", description="Outcome of each video")
    publish_table(summary["reasons"], key="ingest-reasons", description="Videos by outcome")
    log_step(f"{', '.join(counts)}; {dataset} {version}")
    if kept := summary.get("kept"):
        log_step(kept)


def emit_growth(summary: dict[str, Any], dataset: str) -> None:
    """Emit ``dataset.grown`` if footage was added."""
    if summary["num_ingested"]:
        payload = {"dataset": dataset, "version": summary["version"], "num_ingested": summary["num_ingested"]}
        emit_event("dataset.grown", resource={"prefect.resource.id": f"dataset.{dataset}"}, payload=payload)


@task
def detect_drift(dataset: str, num_added: int) -> dict[str, Any] | None:
    """Compare new footage with the champion's training data, and emit ``footage.drifted`` if it differs.

    Returns None if nothing was added, or there is too little footage to compare.
    """
    report = compare_footage(dataset, num_added) if num_added else None
    if report is None:
        return None
    found = {
        "has_drifted": report.has_drifted,
        "sentence": report.sentence,
        "champion": report.champion,
        "page": report.page,
    }
    measures = [
        {"measure": compared.measure, "changed": compared.has_drifted, "finding": compared.sentence}
        for compared in report.comparisons
    ]
    publish_table(measures, key="drift", description=f"New footage: {report.sentence}. Plots: {report.page}")
    if report.has_drifted:
        payload = {**found, "dataset": dataset, "version": report.version, "recommendation": "retrain-on-new-footage"}
        emit_event("footage.drifted", resource={"prefect.resource.id": f"footage.{dataset}"}, payload=payload)
    return found


def compare_footage(dataset: str, num_added: int = 0) -> DriftReport | None:
    """Test the footage that is new to the champion for drift (``tasks.inspection.drift``).

    An error is only logged, because the ingest itself has succeeded.
    """
    from tasks.inspection.drift import footage_drift  # loads scipy.stats, which takes a second

    try:
        return footage_drift(dataset, load_settings(), num_added=num_added)
    except GwmError as error:
        get_run_logger().warning("new footage was not compared with the champion's: %s", error)
        return None


def describe_ingest(summary: IngestSummary) -> dict[str, Any]:
    """Return the summary as plain values."""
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
        "videos": [{key: asdict(outcome)[key] for key in shown} for outcome in first],
    }


class IngestRates:
    """Measures the speed of an ingest."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._started = clock()
        self._num_frames = self._num_bytes = self._num_rejected = self._num_done = 0

    def add(self, outcome: VideoOutcome) -> int:
        """Count a finished video; return the number of finished videos."""
        self._num_done += 1
        self._num_frames += outcome.num_frames
        self._num_bytes += outcome.num_bytes
        self._num_rejected += outcome.status == "rejected"
        return self._num_done

    def line(self, num_total: int) -> str:
        """Return a line with frames and megabytes per second, the number of rejections, and the time left."""
        seconds = max(self._clock() - self._started, 1e-9)
        left = timedelta(seconds=round(seconds / max(self._num_done, 1) * (num_total - self._num_done)))
        return (
            f"{self._num_frames / seconds:.1f} frames/s, {self._num_bytes / seconds / 1e6:.1f} MB/s, "
            f"{self._num_rejected} rejected, {left} left"
        )


def _quoted(value: Value) -> Value:
    """Stop Prefect from traversing thousands of videos in search of futures."""
    return cast(Value, quote(value))
