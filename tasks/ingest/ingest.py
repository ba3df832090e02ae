"""Ingest footage exactly once, even if a run is killed at any moment.

::

    make_recipe      resolve all settings that affect the stored rows      -> Recipe
    prepare_ingest   discover and hash footage, compare with the dataset   -> IngestPlan
    run_ingest       actors write shards, transactions make them visible   -> IngestSummary

A killed run leaves no partial data visible, and the next plan contains the remaining videos. Actors write shards
directly to storage and return only their names and sizes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace

from tasks.base.errors import DatasetError, InputError, describe_all, describe_unavailable
from tasks.base.options import IngestPolicy
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.compute.pool import run_pool
from tasks.compute.shares import PoolResources
from tasks.dataset.catalog import dataset_exists, open_dataset, present_videos
from tasks.dataset.kept import read_kept
from tasks.dataset.publish import remove_videos
from tasks.dataset.recipe import Recipe
from tasks.dataset.rejections import forget_rejected, read_rejected, record_rejected
from tasks.dataset.snapshot import StoredVideo
from tasks.ingest.cost import settings_for
from tasks.ingest.find import find_footage, missing_sources
from tasks.ingest.hashes import HashCache
from tasks.ingest.outcome import IngestSummary, OnVideo, VideoOutcome, outcomes_of_plan
from tasks.ingest.plan import IngestPlan, PlannedVideo, plan_ingest
from tasks.ingest.publisher import Publisher
from tasks.ingest.recipes import EXCERPT_BUDGET
from tasks.ingest.repair import find_damaged, repair_videos
from tasks.ingest.reuse import copied_gaps
from tasks.ingest.worker import IngestJob, IngestWorker, ingest_pool
from tasks.storage.location import location, prove_writable
from tasks.storage.retries import with_retries

TRAINING_FRAMES = 12_000
"""What the default training reads: its ``teacher.max_frames``."""


def prepare_ingest(
    sources: Sequence[str],
    dataset_uri: str,
    recipe: Recipe,
    *,
    policy: IngestPolicy | None = None,
    read_only: bool = False,
    on_progress: OnProgress = no_progress,
    settings: Settings | None = None,
) -> IngestPlan:
    """Hash the footage in ``sources``, compare it with the dataset and its rejections, and plan each video.

    ``read_only`` skips the check that the dataset is writable, and the retries. ``on_progress`` is called during
    hashing, which reads the footage that is new or has changed since the last ingest, on the cluster of ``settings``.

    Raises:
        InputError: If no footage is found.
        StorageError: If the dataset is not writable.
    """
    policy = policy or IngestPolicy()
    if not read_only:
        prove_writable(location(dataset_uri))
    hashes = with_retries(lambda: HashCache(dataset_uri, read_only=read_only))
    try:
        found = find_footage(
            sources,
            hashes,
            on_progress,
            retry=not read_only,
            exclude=policy.exclude,
            read_stored=lambda: present_videos(dataset_uri),
            settings=settings,
        )
    except InputError:
        if policy.prune and find_damaged(dataset_uri, read_only=read_only):  # removing these needs no footage
            return IngestPlan(recipe=recipe, videos=(), policy=policy)
        raise
    del hashes  # frees 400 bytes per video
    present, rejected = with_retries(lambda: (present_videos(dataset_uri), read_rejected(dataset_uri)))
    plan = plan_ingest(
        found.wanted,
        present,
        rejected,
        recipe,
        rejections=found.rejections,
        missing=missing_sources(sources, found.wanted, present),
        policy=policy,
    )
    plan = replace(plan, ignored_files=found.ignored_files)
    if read_only:
        plan = _with_damage(plan, dataset_uri)
    return _with_allowances(plan, present, dataset_uri) if recipe.excerpt_budget and plan.to_ingest else plan


def _with_allowances(plan: IngestPlan, present: Sequence[StoredVideo], dataset_uri: str) -> IngestPlan:
    """Let the excerpts of a small dataset exceed their budget, and keep those that an earlier ingest has chosen.

    The videos share the frames that the dataset lacks by their size. A budget below the default is a hard limit.
    The same bytes and recipe always get their first excerpts again, because masks and caches know clips by number.
    """
    recipe = plan.recipe
    ids = {video.video_id for video in plan.to_ingest}
    ids |= {stored.video_id for video in plan.to_ingest for stored in video.replaces}
    kept = with_retries(lambda: read_kept(dataset_uri, ids))
    written = [video for video in plan.to_ingest if video.reason != "renamed"]
    replaced = {stored.video_id for video in written for stored in video.replaces}
    lacking = TRAINING_FRAMES - sum(video.num_frames for video in present if video.video_id not in replaced)
    frames_per_byte = max(0, lacking) / max(1, sum(video.wanted.num_bytes for video in written))
    if (recipe.excerpt_budget or 0) < EXCERPT_BUDGET:
        frames_per_byte = 0

    def allowed(video: PlannedVideo) -> PlannedVideo:
        reusable = [each for each in video.replaces if each.recipe == recipe or copied_gaps(each.recipe, recipe)]
        keys = [(video.video_id, recipe.hash()), *((each.video_id, each.recipe_hash) for each in reusable)]
        before = next(filter(None, map(kept.get, keys)), None)
        return replace(video, min_frames=round(frames_per_byte * video.wanted.num_bytes), kept_before=before)

    return replace(plan, videos=tuple(allowed(video) if video.action == "ingest" else video for video in plan.videos))


def _with_damage(plan: IngestPlan, dataset_uri: str) -> IngestPlan:
    """Say in a plan which of its unchanged videos ``run_ingest`` will rebuild."""
    damaged = {each.video.video_id for each in find_damaged(dataset_uri, read_only=True)}
    videos = (
        replace(video, reason="damaged", explanation="damaged: will be rebuilt from its source")
        if video.reason == "unchanged" and video.video_id in damaged
        else video
        for video in plan.videos
    )
    return replace(plan, videos=tuple(videos))


def run_ingest(
    plan: IngestPlan,
    dataset_uri: str,
    settings: Settings,
    *,
    weights: str | None = None,
    on_video: OnVideo | None = None,
) -> IngestSummary:
    """Execute a plan. The call is idempotent: videos that were already committed or rejected are not processed again.

    Faulty footage becomes a rejection. Videos that hit a transient failure are retried a few times, after all others.
    Then the dataset's damaged videos are rebuilt, whether or not the plan names them.

    Args:
        plan: The result of ``prepare_ingest``.
        dataset_uri: The dataset to write to.
        settings: Where the work runs.
        weights: Path or URI of the weights of the recipe's flow estimator.
        on_video: Called with the outcome of every processed video.

    Raises:
        StorageError, WeightsError, ServiceError: For failures that affect every video.
        DatasetError: If none of the footage is in the dataset afterwards; the message lists the reasons. Or
            if the footage of a damaged video is gone.
    """
    publisher = Publisher(plan, dataset_uri, on_video)
    with_retries(publisher.skip_finished)
    if publisher.pending:
        fitted = settings_for(publisher.pending, plan.recipe, settings)
        with ingest_pool(plan, len(publisher.pending), dataset_uri, fitted, weights) as (job, share):
            _ingest_pending(publisher, job, share)
    version = with_retries(lambda: _finalize(plan, dataset_uri))
    repaired = repair_videos(dataset_uri, settings, weights, prune=plan.policy.prune)
    if repaired:
        version = open_dataset(dataset_uri).version
    sources = {outcome.source for outcome in repaired}
    others = (each for each in outcomes_of_plan(plan) if not (each.reason == "unchanged" and each.source in sources))
    videos = (*publisher.outcomes, *repaired, *others)
    summary = IngestSummary(version=version, videos=videos, ignored_files=plan.ignored_files)
    if not repaired:
        _require_any(summary.videos, dataset_uri)
    return summary


def _ingest_pending(publisher: Publisher, job: IngestJob, share: PoolResources) -> None:
    """Ingest and commit all pending videos, retrying those that hit a transient failure after the others."""

    def process_pending() -> int:
        videos = publisher.pending
        run_pool(
            IngestWorker,
            (job,),
            videos,
            resources=share,
            on_result=publisher.take,
            reads={"the footage": (video.source for video in videos)},
            writes={"the dataset": job.dataset_uri},
            is_wanted=publisher.is_pending,
            next_step=publisher.next_step,
        )
        return len(videos) - len(publisher.pending)

    def describe_stall(num_done: int) -> str | None:
        return None if num_done else describe_unavailable(publisher.deferred)

    while publisher.pending:
        if not with_retries(process_pending, lacks=describe_stall):
            publisher.give_up()
    with_retries(publisher.publish)


def _finalize(plan: IngestPlan, dataset_uri: str) -> int | None:
    """Prune missing videos, update the rejections, and return the dataset's latest version (None if it has none)."""
    if plan.policy.prune and plan.gone:
        remove_videos(dataset_uri, plan.gone)
    record_rejected(dataset_uri, plan.rejections)
    _clear_stale_rejections(plan, dataset_uri)
    return open_dataset(dataset_uri).version if dataset_exists(dataset_uri) else None


def _clear_stale_rejections(plan: IngestPlan, dataset_uri: str) -> None:
    """Remove rejections that no longer apply.

    These belong to videos that are in the dataset (left by a run that was killed right after its commit), or to
    locations that were unreadable earlier and were read in this run.
    """
    rejected = read_rejected(dataset_uri)
    settled = {video.video_id for video in plan.to_skip if video.reason == "unchanged"}
    forget_rejected(dataset_uri, [rejection.source for rejection in rejected if rejection.video_id in settled])
    read = sorted(video.source for video in plan.videos)
    still_unread = {entry.source for entry in plan.rejections}
    unread = {rejection.source for rejection in rejected if rejection.video_id is None} - still_unread
    forget_rejected(dataset_uri, [place for place in unread if _contains_any(place, read)], unread_only=True)


def _contains_any(place: str, sources: Sequence[str]) -> bool:
    """Return whether a location is one of the sorted sources, or a folder that contains one."""
    for start in (place, f"{place}/"):  # other names, such as "place.mp4", are sorted between these two
        at = bisect_left(sources, start)
        if at < len(sources) and (sources[at] == place or sources[at].startswith(f"{place}/")):
            return True
    return False


def _require_any(videos: Sequence[VideoOutcome], dataset_uri: str) -> None:
    has_original = any(video.status == "skipped" and "near_duplicate" in video.explanation for video in videos)
    if videos and not has_original and not any(video.is_in_dataset for video in videos):
        listed = describe_all([f"{video.source} ({video.explanation})" for video in videos])
        raise DatasetError(f"nothing was ingested into {dataset_uri}, because every source was rejected: {listed}")
