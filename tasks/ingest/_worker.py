"""Ingest one video in an actor: decode it, split it into shots, estimate optical flow, encode and write its rows.

Everything streams, so memory does not grow with the length of a video. The actor returns a list of the shards that it
wrote, or a rejection.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.errors import WeightsError
from model.optical_flow import OpticalFlowEstimator, clip_flows
from model.optical_flow.keyframes import keyframe_flows
from tasks.compute import prefetched, usable, use_threads
from tasks.compute.cluster import resources
from tasks.compute.pool import pool_session
from tasks.compute.shares import Needs, PoolResources
from tasks.dataset import FRAMES_TABLE, Recipe, StoredVideo, WrittenShard
from tasks.dataset.clips import ClipFacts, ClipObserver
from tasks.dataset.flow_codec import decode_flow, encode_flow
from tasks.dataset.writer import FrameRow, Outbox, VideoLabel, remove_abandoned, require_length, write_video
from tasks.errors import FootageError, InputError, Rejection, StorageError, TransientStorageError
from tasks.footage import (
    DecodeOptions,
    FootageKind,
    Frame,
    iterate_frames,
    probe,
    require_unchanged,
    split_into_shots,
    stamp_of,
)
from tasks.ingest._plan import IngestPlan, PlannedVideo
from tasks.ingest._recipes import recipe_for
from tasks.ingest._reuse import StaleRowsError, StoredFlows, copied_gaps, copied_rows, find_stored
from tasks.ingest_options import ShotDetection
from tasks.limits import DecodeLimits
from tasks.settings import Settings
from tasks.storage import is_transient, location
from tasks.weights.optical_flow import build_estimator, uses_device

_logger = logging.getLogger(__name__)

FLOWS_AHEAD = 2
"""Optical flow is estimated this many frames ahead of encoding, so that the two overlap."""

_MEMORY = 1.3e9  # bytes per actor, enough for an hour of 1080p video

# Rough CPU times; only their ratios matter, so they also hold on a slower or busier machine.
_SECONDS_PER_PIXEL, _FLOW_SECONDS_PER_PIXEL, _RAY_START_SECONDS = 5e-8, 1.5e-7, 20.0

Clip = tuple[VideoLabel, Iterator[FrameRow], ClipObserver | None]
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
        recipes = {recipe_for(video.source, plan.recipe) for video in plan.to_ingest}
        share = resources(needs_of(recipes), num_videos, settings)
        job = IngestJob(
            dataset_uri=dataset_uri,
            recipe=plan.recipe,
            weights=weights,
            device=share.device,
            num_threads=share.num_threads,
            limits=settings.decode,
        )
        yield job, share


@dataclass(frozen=True, kw_only=True)
class WorkDone:
    """The shards of one video and the statistics of its clips, or a rejection.

    ``num_clamped`` counts the optical flow components that exceeded the range of the storage format.
    """

    shards: tuple[WrittenShard, ...]
    rejection: Rejection | None
    seconds: float
    clips: tuple[ClipFacts, ...] = ()
    num_clamped: int = 0
    notice: str | None = None


def needs_of(recipes: Iterable[Recipe]) -> Needs:
    """Return the resources that one actor needs for these recipes; a flow network takes a whole GPU."""
    return Needs(memory=_MEMORY, gpu=any(recipe.gaps and uses_device(recipe.flow_estimator) for recipe in recipes))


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

    def run(self, video: PlannedVideo) -> WorkDone:
        """Write the shards of one video. Faulty footage becomes a rejection; other errors are raised.

        Raises TransientStorageError if the dataset is temporarily not writable.
        """
        started = time.monotonic()
        try:
            try:
                work = self._write(video, find_stored(video, self._job.recipe))
            except StaleRowsError as error:
                _logger.warning("%s: recomputing instead of reusing the stored rows: %s", video.clip, error)
                work = self._write(video, None)
        except FootageError as error:
            rejection = rejection_of(video, self._job.recipe, _root_cause(video, error))
            work = WorkDone(shards=(), rejection=rejection, seconds=0)
        except StorageError as error:
            if not is_transient(error):
                raise
            raise TransientStorageError(str(error)) from error  # pickling keeps the type, but drops the cause
        return replace(work, seconds=time.monotonic() - started)

    def _write(self, video: PlannedVideo, stored: StoredVideo | None) -> WorkDone:
        """Write each shot as a separate clip. The minimum length applies to the whole video, not to a shot."""
        shards: list[WrittenShard] = []
        observers: list[ClipObserver] = []
        with Outbox() as outbox:
            for label, rows, observer in self.clips(video, stored):
                shards += write_video(self._job.dataset_uri, label, rows, outbox=outbox)
                observers += [observer] if observer else []
            require_length(sum(shard.num_rows for shard in shards))
            if observers:  # otherwise all rows were copied and the footage was not read
                _require_unchanged(video)
            notice = self._frame_rate_notice(video) if observers else None
            outbox.flush()
        return WorkDone(
            shards=tuple(shards),
            clips=tuple(observer.facts() for observer in observers),
            rejection=None,
            seconds=0,
            num_clamped=sum(observer.num_clamped for observer in observers),
            notice=notice,
        )

    def _frame_rate_notice(self, video: PlannedVideo) -> str | None:
        item, limits = video.wanted.item, self._job.limits
        notice = limits.frame_rate_notice()
        is_assumed = notice and item.kind == "video" and probe(item, limits).is_rate_assumed
        return f"{notice}, and ingest it into a new dataset" if is_assumed else None

    def clips(self, video: PlannedVideo, stored: StoredVideo | None = None) -> Iterator[Clip]:
        """Yield each shot with its rows, which the caller must consume before advancing to the next shot.

        Data of ``stored`` is reused where possible; this may raise StaleRowsError at any time.
        """
        recipe = recipe_for(video.source, self._job.recipe)
        if stored is not None and stored.recipe == recipe:
            for clip in stored.clips:
                yield label_of(video, recipe, clip.shot), copied_rows(self._frames, clip), None
            return
        stored_shots = {clip.shot: clip for clip in stored.clips} if stored else {}
        num_frames = 0
        for shot, frames in enumerate(self._shots(video)):
            observer = ClipObserver(label_of(video, recipe, shot), first_frame=num_frames)
            before = stored_shots.get(shot)
            flows = StoredFlows(self._frames, before, copied_gaps(before.recipe, recipe)) if before else None
            yield observer.label, frame_rows(self._estimator, frames, recipe, stored=flows, observer=observer), observer
            num_frames += observer.num_frames

    def _shots(self, video: PlannedVideo) -> Iterable[Iterator[Frame]]:
        recipe, item = self._job.recipe, video.wanted.item
        frames = iterate_frames(item, DecodeOptions(fps=recipe.fps, max_side=recipe.max_side), self._job.limits)
        return split_into_shots(frames) if splits_shots(recipe.shots, item.kind) else (frames,)


def frame_rows(
    estimator: OpticalFlowEstimator | None,
    frames: Iterator[Frame],
    recipe: Recipe,
    *,
    stored: StoredFlows | None = None,
    observer: ClipObserver | None = None,
) -> Iterator[FrameRow]:
    """Yield the encoded rows of ``frames``, in order.

    Optical flow is estimated in a thread, ``FLOWS_AHEAD`` frames ahead of encoding. Memory holds as many frames as the
    longest gap.

    The gaps that ``stored`` provides are copied instead of estimated. ``observer`` receives every frame.
    """
    waiting: deque[Frame] = deque()
    gaps = tuple(gap for gap in recipe.gaps if stored is None or gap not in stored.gaps)

    def images() -> Iterator[Tensor]:
        for frame in frames:
            waiting.append(frame)
            # Copies only when necessary: torch accepts neither negative strides nor read-only arrays.
            yield torch.from_numpy(np.require(frame.image, requirements=["C", "W"])).permute(2, 0, 1)

    sparse_flows = partial(keyframe_flows, stride=recipe.flow_stride, max_side=recipe.flow_max_side)
    estimate = clip_flows if recipe.is_dense else sparse_flows
    estimated = estimate(estimator, images(), gaps) if estimator and gaps else ({} for _ in images())
    with prefetched(_with_rejections(estimated), FLOWS_AHEAD) as ahead:
        for tensors in ahead:
            frame = waiting.popleft()
            size = frame.image.shape[0], frame.image.shape[1]
            flows = {gap: None if flow is None else flow.numpy() for gap, flow in tensors.items()}
            encoded = {gap: None if flow is None else encode_flow(flow, size) for gap, flow in flows.items()}
            row = _row(frame, recipe, encoded | (stored.of(frame) if stored else {}))
            if observer is not None:
                copied = None if observer.gap in flows else row.flows.get(observer.gap)
                flow = decode_flow(copied) if copied else flows.get(observer.gap)
                observer.see(row, frame.image, flow, is_damaged=frame.is_damaged)
            yield row
    if stored is not None:
        stored.require_end()


def _with_rejections(flows: Iterator[dict[int, Tensor | None]]) -> Iterator[dict[int, Tensor | None]]:
    """Yield ``flows``; an InputError of the estimator means that the frames are too small, so reject the footage."""
    try:
        yield from flows
    except InputError as error:
        raise FootageError("too_small", str(error)) from error


def estimator_of(job: IngestJob) -> OpticalFlowEstimator | None:
    """Build the job's estimator, if any. Raises WeightsError if its weights differ from the recipe's."""
    recipe = job.recipe
    if not recipe.gaps:
        return None
    estimator = build_estimator(recipe.flow_estimator, job.weights, recipe.flow_weights_sha256, usable(job.device))
    if estimator.weights_sha256 != recipe.flow_weights_sha256:
        raise WeightsError(
            f"{recipe.flow_estimator} on this machine has weights {estimator.weights_sha256}, the recipe says "
            f"{recipe.flow_weights_sha256}: make the same weights reachable from every machine"
        )
    return estimator


def label_of(video: PlannedVideo, recipe: Recipe, shot: int = 0) -> VideoLabel:
    """Return the values that all rows of one shot share."""
    return VideoLabel(video_id=video.wanted.video_id, recipe=recipe, clip=video.clip, source=video.source, shot=shot)


def rejection_of(video: PlannedVideo, recipe: Recipe, error: FootageError) -> Rejection:
    """Return the rejection of a video that could not be ingested."""
    return Rejection(
        source=video.source,
        stage="ingest",
        reason=error.reason,
        detail=error.detail,
        video_id=video.wanted.video_id,
        recipe_hash=recipe.hash(),
    )


def splits_shots(detection: ShotDetection, kind: FootageKind) -> bool:
    """Return whether footage of this kind is split at its cuts."""
    return detection == "on" or (detection == "auto" and kind == "video")


def _require_unchanged(video: PlannedVideo) -> None:
    require_unchanged(video.wanted.item, video.wanted.video_id, video.wanted.stamp)


def _root_cause(video: PlannedVideo, error: FootageError) -> FootageError:
    """Return the error to record: a file that is still being written looks corrupt, but should count as changed."""
    if stamp_of(video.wanted.item, fresh=True) in (None, video.wanted.stamp):
        return error  # unchanged, or no stamp, in which case checking would mean hashing the whole file again
    try:
        _require_unchanged(video)
    except FootageError as change:
        return change if change.reason == "changed" else error
    return error


def _row(frame: Frame, recipe: Recipe, flows: dict[int, bytes | None]) -> FrameRow:
    """Encode a frame; if its source file is a JPEG of exactly these pixels, store that file unchanged."""
    height, width = frame.image.shape[:2]
    quality = [cv2.IMWRITE_JPEG_QUALITY, recipe.jpeg_quality]
    mask = frame.annotation
    return FrameRow(
        time_seconds=frame.time_seconds,
        width=width,
        height=height,
        jpeg=frame.jpeg or _encode(".jpg", cv2.cvtColor(frame.image, cv2.COLOR_RGB2BGR), quality),
        annotation=None if mask is None else _encode(".png", mask.astype(np.uint8) * 255, []),
        flows=flows,
    )


def _encode(extension: str, image: NDArray[np.uint8], options: list[int]) -> bytes:
    is_encoded, data = cv2.imencode(extension, image, options)
    if not is_encoded:
        raise FootageError("internal", f"OpenCV could not encode a {image.shape} frame as {extension}")
    return bytes(data)
