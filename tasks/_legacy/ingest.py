"""The ingest in batches, each of which is now a plan of its own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from tasks.dataset import Recipe
from tasks.errors import DatasetError, InputError
from tasks.ingest import IngestPlan, IngestSummary, PlannedVideo, VideoOutcome, run_ingest
from tasks.ingest_options import IngestPolicy, RecipeRequest
from tasks.settings import Settings

NearDuplicates = Literal["report", "skip"]


@dataclass(frozen=True, kw_only=True)
class IngestProgress:
    """Reported after every video."""

    num_done: int
    num_total: int
    outcome: VideoOutcome


@dataclass(frozen=True, kw_only=True)
class BatchResult:
    """What a batch did. ``version`` is the dataset's afterwards, or None if the batch published nothing."""

    version: int | None
    outcomes: tuple[VideoOutcome, ...]


ProgressCallback = Callable[[IngestProgress], None]


def silent(progress: IngestProgress) -> None:
    """Report nothing."""


def ingest_batch(
    videos: Sequence[PlannedVideo],
    recipe: Recipe,
    dataset_uri: str,
    settings: Settings,
    *,
    weights: str | None = None,
    near_duplicates: NearDuplicates = "report",
    on_progress: ProgressCallback = silent,
) -> BatchResult:
    """Decode and publish some videos of a plan. Faulty footage is an outcome, also if there is no other."""
    plan = IngestPlan(recipe=recipe, videos=tuple(videos), policy=IngestPolicy(near_duplicates=near_duplicates))
    outcomes = list[VideoOutcome]()
    try:
        summary = run_ingest(plan, dataset_uri, settings, weights=weights, on_video=_told(plan, on_progress, outcomes))
    except DatasetError:
        if len(outcomes) < len(videos) or any(each.is_in_dataset for each in outcomes):
            raise
        return BatchResult(version=None, outcomes=tuple(outcomes))
    return BatchResult(version=summary.version if summary.num("ingested") else None, outcomes=summary.videos)


def run_in_batches(
    present: Callable[..., IngestSummary],
    plan: IngestPlan,
    *arguments: Any,
    batch_videos: int | None = None,
    on_progress: ProgressCallback = silent,
    **keywords: Any,
) -> IngestSummary:
    """Call ``run_ingest`` with its earlier options."""
    plan = replace(plan, policy=replace(plan.policy, batch_videos=batch_videos or plan.policy.batch_videos))
    return present(plan, *arguments, on_video=_told(plan, on_progress, []), **keywords)


def batches(plan: IngestPlan, num_videos: int) -> list[tuple[PlannedVideo, ...]]:
    """Return the videos to ingest, in groups of at most ``num_videos``."""
    if num_videos < 1:
        raise InputError(f"batches({num_videos}): expected at least one video per batch")
    return [plan.to_ingest[start : start + num_videos] for start in range(0, len(plan.to_ingest), num_videos)]


def recipe_of_keywords(
    present: Callable[..., Recipe],
    *,
    flow_estimator: Any = "dis",
    weights_sha256: str | None = None,
    gaps: Sequence[int] = (1, -1, 2, -2),
    **others: Any,
) -> Recipe:
    """Call ``make_recipe`` with the fields of its request."""
    return present(
        RecipeRequest(estimator=flow_estimator, sha256=weights_sha256, gaps=",".join(map(str, gaps)), **others)
    )


def _told(plan: IngestPlan, on_progress: ProgressCallback, seen: list[VideoOutcome]) -> Callable[[VideoOutcome], None]:
    def tell(outcome: VideoOutcome) -> None:
        seen.append(outcome)
        on_progress(IngestProgress(num_done=len(seen), num_total=len(plan.to_ingest), outcome=outcome))

    return tell
