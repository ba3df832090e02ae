"""Ingest one video in an actor: decode it, split it into shots, estimate optical flow, encode and write its rows.

Everything streams, so memory does not grow with the length of a video. The actor returns a list of the shards that it
wrote, or a rejection.
"""

from __future__ import annotations

import logging
import time
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import groupby

from model.errors import WeightsError
from model.optical_flow.estimator import OpticalFlowEstimator
from tasks.base.errors import FootageError, Rejection, StorageError, TransientStorageError
from tasks.base.limits import DecodeLimits
from tasks.base.options import ShotDetection
from tasks.base.settings import Settings
from tasks.compute.allocation import usable_device, use_threads
from tasks.compute.cluster import resources
from tasks.compute.pool import pool_session
from tasks.compute.shares import Needs, PoolResources
from tasks.dataset.clips import ClipFacts, ClipObserver
from tasks.dataset.recipe import Recipe
from tasks.dataset.snapshot import StoredVideo, WrittenShard
from tasks.dataset.tables import FRAMES_TABLE
from tasks.dataset.writer import FrameRow, Outbox, VideoLabel, remove_abandoned, require_length, write_video
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames, probe
from tasks.footage.identity import require_unchanged, stamp_of
from tasks.footage.search import FootageKind
from tasks.footage.shots import split_into_shots
from tasks.ingest.excerpts import Excerpts, excerpt_budget, find_excerpts, is_short, stored_rate
from tasks.ingest.plan import IngestPlan, PlannedVideo
from tasks.ingest.recipes import recipe_for
from tasks.ingest.reuse import Relation, copied_gaps, find_stored, relate
from tasks.ingest.rows import StaleRowsError, StoredFlows, copied_rows, frame_rows, reserved_bytes
from tasks.storage.location import location
from tasks.storage.retries import is_transient
from tasks.weights.optical_flow import build_estimator, uses_device

_logger = logging.getLogger(__name__)

_MEMORY = 1.3e9  # bytes per actor, enough for an hour of 1080p video; RAFT on whole frames adds to it
_GPU_FRACTION = 0.25  # with flow on keyframes, an actor mostly decodes video and encodes JPEG

# Rough CPU times; only their ratios matter, so they also hold on a slower or busier machine.
_SECONDS_PER_PIXEL = 5e-8
_FLOW_SECONDS_PER_PIXEL = 1.5e-7
_RAY_START_SECONDS = 20.0

ClipRows = tuple[VideoLabel, Iterator[FrameRow], ClipObserver | None]
"""A shot's label, its rows, and the observer that collects its statistics (None if the clips table has them)."""


@dataclass(frozen=True, kw_only=True)
class IngestJob:
    """Settings for all videos of an ingest.

    Attributes:
        weights: Path or URI of the estimator's weights; the recipe has their SHA-256.
        num_threads: CPU threads per actor.
        limits: Resource limits of the decoder process.
    """

    dataset_uri: str
    recipe: Recipe
    weights: str | None = None
    device: str = "cpu"
    num_threads: int = 1
    limits: DecodeLimits = field(default_factory=DecodeLimits)


@contextmanager
def ingest_pool(
    plan: IngestPlan, num_videos: int, dataset_uri: str, settings: Settings, weights: str | None
) -> Iterator[tuple[IngestJob, PoolResources]]:
    """Open a pool sized for ``num_videos`` videos, and yield the actors' job settings and resource allocation."""
    with pool_session(settings):
        videos = [(video.item, recipe_for(video.source, plan.recipe)) for video in plan.to_ingest]
        needs = needs_of({recipe for _, recipe in videos})
        if settings.ingest_actors != 0:
            needs = replace(needs, memory=needs.memory + reserved_bytes(videos, settings.decode))
        share = resources(needs, num_videos, settings)
        job = _job(dataset_uri, plan.recipe, weights, share, settings)
        yield job, replace(share, purpose=f"the ingest into {location(dataset_uri).uri}")


@contextmanager
def rebuild_pool(
    videos: Sequence[StoredVideo], dataset_uri: str, settings: Settings, weights: str | None
) -> Iterator[tuple[IngestJob, PoolResources]]:
    """Like ``ingest_pool``, for decoding stored videos again. Its workers use the recipe of each video."""
    if is_small_job(((video.recipe, video.num_frames * video.width * video.height) for video in videos), settings):
        settings = settings.model_copy(update={"ingest_actors": 0})
    with pool_session(settings):
        share = resources(needs_of(video.recipe for video in videos), len(videos), settings)
        yield _job(dataset_uri, videos[0].recipe, weights, share, settings), share


def _job(dataset_uri: str, recipe: Recipe, weights: str | None, share: PoolResources, settings: Settings) -> IngestJob:
    return IngestJob(
        dataset_uri=dataset_uri,
        recipe=recipe,
        weights=weights,
        device=share.device,
        num_threads=share.num_threads,
        limits=settings.decode,
    )


@dataclass(frozen=True, kw_only=True)
class WorkDone:
    """The shards of one video and the statistics of its clips, or a rejection.

    ``num_clamped`` counts the optical flow components that exceeded the range of the storage format. With ``excerpts``
    nothing is written yet: the driver first tests whether the dataset has a copy of the recording. ``relation`` is that
    of changed bytes to the video that their source had.
    """

    shards: tuple[WrittenShard, ...] = ()
    rejection: Rejection | None = None
    seconds: float = 0.0
    clips: tuple[ClipFacts, ...] = ()
    num_clamped: int = 0
    notice: str | None = None
    excerpts: Excerpts | None = None
    relation: Relation | None = None


def needs_of(recipes: Iterable[Recipe]) -> Needs:
    """Return the resources that one actor needs for these recipes. Only dense flow by a network fills a GPU."""
    with_network = [recipe for recipe in recipes if recipe.gaps and uses_device(recipe.flow_estimator)]
    return Needs(memory=_MEMORY, gpu=max((1 if it.is_dense else _GPU_FRACTION for it in with_network), default=0))


def is_small_job(videos: Iterable[tuple[Recipe, float]], settings: Settings) -> bool:
    """Return whether this process finishes before a local Ray would have started its actors.

    ``videos`` yields the recipe and the total number of pixels of each video, and is read only as far as necessary.
    """
    if settings.ray_address or settings.ingest_actors is not None:
        return False
    seconds = 0.0
    for recipe, num_pixels in videos:
        seconds += num_pixels * (_SECONDS_PER_PIXEL + len(recipe.gaps) * _FLOW_SECONDS_PER_PIXEL / recipe.flow_stride)
        if seconds > _RAY_START_SECONDS or needs_of([recipe]).gpu:  # a flow network is much slower
            return False
    return True


class IngestWorker:
    """An actor that writes the shards of one video at a time."""

    def __init__(self, job: IngestJob) -> None:
        use_threads(job.num_threads)
        self._job = job
        remove_abandoned(job.dataset_uri)
        self._estimator = estimator_of(job)
        self._frames = location(job.dataset_uri) / FRAMES_TABLE
        self._header = lru_cache(1)(lambda wanted: probe(wanted.item, job.limits))

    def run(self, video: PlannedVideo) -> WorkDone:
        """Write the shards of a video, or scan a long one. Faulty footage becomes a rejection; other errors are raised.

        Raises TransientStorageError if the dataset is temporarily not writable.
        """
        started = time.monotonic()
        try:
            work = self._write_with_reuse(video)
        except FootageError as error:
            work = WorkDone(rejection=rejection_of(video, self._job.recipe, _root_cause(video, error)))
        except StorageError as error:
            if not is_transient(error):
                raise
            raise TransientStorageError(str(error)) from error  # pickling keeps the type, but drops the cause
        return replace(work, seconds=time.monotonic() - started)

    def _write_with_reuse(self, video: PlannedVideo) -> WorkDone:
        """Write a video, with the stored data of the same bytes or of the start of the same recording."""
        stored = find_stored(video, self._job.recipe)
        relation = None
        if earlier := next((each for each in video.replaces if each.video_id != video.video_id), None):
            relation = relate(self._frames, earlier, video.item, self._stretch(video), self._job.limits)
            if relation == "continued" and video.kept_before and video.excerpts:
                stored = earlier
            if relation != "continued" and video.kept_before and video.kept_before.video_id == earlier.video_id:
                video = replace(video, kept_before=None)
        try:
            work = self._write(video, stored)
        except StaleRowsError as error:
            _logger.warning("%s: recomputing instead of reusing the stored rows: %s", video.clip, error)
            work = self._write(video, None)
        replaced_id = earlier.video_id if earlier and relation != "another" else None
        clips = tuple(replace(facts, replaced_id=replaced_id) for facts in work.clips)
        return replace(work, relation=relation, clips=clips)

    def _write(self, video: PlannedVideo, stored: StoredVideo | None) -> WorkDone:
        """Write each shot as a separate clip. The minimum length applies to the whole video, not to a shot."""
        if excerpts := self.scan(video, stored):
            return WorkDone(excerpts=excerpts)
        shards: list[WrittenShard] = []
        observers: list[ClipObserver] = []
        with Outbox() as outbox:
            for label, rows, observer in self.clips(video, stored):
                shards += write_video(self._job.dataset_uri, label, rows, outbox=outbox)
                observers += [observer] if observer else []
            require_length(sum(shard.num_rows for shard in shards))
            if observers:  # otherwise all rows were copied and the footage was not read
                require_unchanged(video.item, video.video_id, video.wanted.stamp)
            notice = self._notice(video) if observers else None
            outbox.flush()
        return WorkDone(
            shards=tuple(shards),
            clips=tuple(_with_recording(observer.facts(), video.excerpts) for observer in observers),
            num_clamped=sum(observer.num_clamped for observer in observers),
            notice=notice,
        )

    def scan(self, video: PlannedVideo, stored: StoredVideo | None) -> Excerpts | None:
        """Return the excerpts of a video; None if it has them already, is kept whole, or its rows are copied."""
        recipe = recipe_for(video.source, self._job.recipe)
        budget = excerpt_budget(video.item, recipe)
        if not budget or video.excerpts or (stored and stored.recipe == recipe):
            return None
        header = self._header(video.wanted)
        if is_short(header.duration_seconds) and not header.may_jump:
            return None
        min_seconds = video.min_frames / stored_rate(header, recipe)
        return find_excerpts(video.item, budget, self._job.limits, min_seconds=min_seconds, before=video.kept_before)

    def _stretch(self, video: PlannedVideo) -> float:
        return self._header(video.wanted).stretch if video.item.kind == "video" else 1.0

    def _notice(self, video: PlannedVideo) -> str | None:
        if video.item.kind != "video":
            return None
        header = self._header(video.wanted)
        rate = self._job.limits.frame_rate_notice(header.frame_rate) if header.is_rate_assumed else None
        return rate and f"{rate}, and ingest it into a new dataset"

    def clips(self, video: PlannedVideo, stored: StoredVideo | None = None) -> Iterator[ClipRows]:
        """Yield each shot with its rows, which the caller must consume before advancing to the next shot.

        Data of ``stored`` is reused where possible; this may raise StaleRowsError at any time.
        """
        recipe = recipe_for(video.source, self._job.recipe)
        label = VideoLabel(video_id=video.video_id, recipe=recipe, clip=video.clip, source=video.source)
        if stored is not None and (stored.video_id, stored.recipe) == (video.video_id, recipe):
            for clip in stored.clips:
                yield replace(label, shot=clip.shot), copied_rows(self._frames, clip), None
            return
        stored_shots = {clip.shot: clip for clip in stored.clips} if stored else {}
        num_frames = 0
        for shot, frames in enumerate(self._shots(video)):
            observer = ClipObserver(replace(label, shot=shot), first_frame=num_frames)
            before = stored_shots.get(shot)
            flows = StoredFlows(self._frames, before, copied_gaps(before.recipe, recipe)) if before else None
            yield observer.label, frame_rows(self._estimator, frames, recipe, stored=flows, observer=observer), observer
            num_frames += observer.num_frames

    def _shots(self, video: PlannedVideo) -> Iterator[Iterator[Frame]]:
        recipe = self._job.recipe
        options = DecodeOptions(
            fps=recipe.fps,
            max_side=recipe.max_side,
            spans=video.excerpts.spans if video.excerpts else (),
            pixel_aspect=self._stretch(video),
        )
        frames = iterate_frames(video.item, options, self._job.limits)
        starts = [start for start, _ in options.spans]
        for _, excerpt in groupby(frames, lambda frame: bisect_right(starts, frame.time_seconds)):
            yield from split_into_shots(excerpt) if splits_shots(recipe.shots, video.item.kind) else (excerpt,)  # noqa: B031


def _with_recording(facts: ClipFacts, excerpts: Excerpts | None) -> ClipFacts:
    return replace(facts, fingerprint=excerpts.fingerprint, footage_seconds=excerpts.seconds) if excerpts else facts


def estimator_of(job: IngestJob) -> OpticalFlowEstimator | None:
    """Build the job's estimator, if any. Raises WeightsError if its weights differ from the recipe's."""
    recipe = job.recipe
    if not recipe.gaps:
        return None
    estimator = build_estimator(
        recipe.flow_estimator, job.weights, recipe.flow_weights_sha256, usable_device(job.device)
    )
    if estimator.weights_sha256 != recipe.flow_weights_sha256:
        raise WeightsError(
            f"{recipe.flow_estimator} on this machine has weights {estimator.weights_sha256}, the recipe says "
            f"{recipe.flow_weights_sha256}: make the same weights reachable from every machine"
        )
    return estimator


def rejection_of(video: PlannedVideo, recipe: Recipe, error: FootageError) -> Rejection:
    """Return the rejection of a video that could not be ingested."""
    return Rejection(
        source=video.source,
        stage="ingest",
        reason=error.reason,
        detail=error.detail,
        video_id=video.video_id,
        recipe_hash=recipe.hash(),
    )


def splits_shots(detection: ShotDetection, kind: FootageKind) -> bool:
    """Return whether footage of this kind is split at its cuts."""
    return detection == "on" or (detection == "auto" and kind == "video")


def _root_cause(video: PlannedVideo, error: FootageError) -> FootageError:
    """Return the error to record: a file that is still being written looks corrupt, but should count as changed."""
    if stamp_of(video.item, fresh=True) in (None, video.wanted.stamp):
        return error  # unchanged, or no stamp, in which case checking would mean hashing the whole file again
    try:
        require_unchanged(video.item, video.video_id, video.wanted.stamp)
    except FootageError as change:
        return change if change.reason == "changed" else error
    return error
