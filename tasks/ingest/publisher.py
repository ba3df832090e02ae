"""Commit the shards that actors wrote: one transaction per batch of videos, and at least one every few minutes."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

import torch
from ray.exceptions import OutOfMemoryError

from tasks.base.errors import UNREAD_REASONS, FootageError, GwmError, InputError, Rejection
from tasks.base.text import plural
from tasks.compute.scheduler import PoolResult
from tasks.dataset.catalog import present_videos
from tasks.dataset.clips import ClipHistory, JudgedClip, describe_clips, record_clips
from tasks.dataset.flow_codec import MAX_FLOW_PX
from tasks.dataset.publish import publish
from tasks.dataset.rejections import forget_rejected, read_rejected, record_rejected
from tasks.dataset.snapshot import StoredVideo, WrittenShard
from tasks.dataset.writer import require_written
from tasks.ingest.outcome import OnVideo, Status, VideoOutcome, count_video, explain_rejection
from tasks.ingest.plan import IngestPlan, PlannedVideo
from tasks.ingest.recipes import recipe_for
from tasks.ingest.worker import WorkDone, rejection_of
from tasks.storage.retries import is_transient, with_retries

logger = logging.getLogger(__name__)

PUBLISH_SECONDS = 300.0
"""The longest time between commits, and so the most work that a kill can lose."""

_CHECK_SECONDS = 30.0  # between looks at what other ingests have committed
_CHECK_TIME_FRACTION = 0.05  # the most time that these take in a large dataset


class Publisher:
    """Commits the shards of finished videos in batches, and collects their ``outcomes``."""

    def __init__(self, plan: IngestPlan, dataset_uri: str, on_video: OnVideo | None = None) -> None:
        self._plan = plan
        self._dataset_uri = dataset_uri
        self._on_video = on_video
        self._pending = {video.video_id: video for video in plan.to_ingest}
        self._deferred: dict[str, Rejection] = {}
        self._num_attempts: dict[str, int] = {}
        self._dropped: set[str] = set()
        self._next_check = 0.0
        self.outcomes: list[VideoOutcome] = []
        self._begin_batch()

    def _begin_batch(self) -> None:
        self._num_in_batch = 0
        self._published_at = time.monotonic()
        self._shards: list[WrittenShard] = []
        self._clips: list[JudgedClip] = []
        self._replaced: list[StoredVideo] = []
        self._rejections: list[Rejection] = []

    @property
    def pending(self) -> list[PlannedVideo]:
        """The videos that still need work."""
        return list(self._pending.values())

    def is_pending(self, video: PlannedVideo) -> bool:
        """Return whether a video still needs work. Another ingest may have finished it while this one was waiting."""
        if (started := time.monotonic()) >= self._next_check:
            with_retries(self.skip_finished)
            self._next_check = started + max(_CHECK_SECONDS, (time.monotonic() - started) / _CHECK_TIME_FRACTION)
        return video.video_id in self._pending

    def skip_finished(self) -> None:
        """Finish the videos that another attempt committed or rejected after the plan was made."""
        videos = self.pending
        present = {
            stored.video_id: stored
            for stored in present_videos(self._dataset_uri, [video.video_id for video in videos])
            if stored.recipe == recipe_for(stored.source, self._plan.recipe)
        }
        rejected = {
            rejection.video_id: rejection
            for rejection in reversed(read_rejected(self._dataset_uri))
            if rejection.recipe_hash == self._plan.recipe.hash()
        }
        for video in videos:
            stored = present.get(video.video_id)
            rejection = rejected.get(video.video_id)
            if rejection is not None:
                is_new = rejection.last_seen >= self._plan.made_at
                self._num_attempts[video.video_id] = rejection.attempts - is_new
                if is_new and rejection.reason not in UNREAD_REASONS:
                    self._finish_rejected(video, rejection)
                    continue
            if stored is not None and stored not in video.replaces:
                self._finish(video, _success(video), "published by an earlier attempt", num_frames=stored.num_frames)
        self._dropped |= {video.video_id for video in videos} - self._pending.keys()

    @cached_property
    def _history(self) -> ClipHistory:
        return ClipHistory(self._dataset_uri)

    def next_step(self, result: PoolResult[PlannedVideo]) -> PlannedVideo | None:
        """Return a scanned video with its excerpts, unless it is a near-duplicate, which is skipped from now on."""
        video = result.item
        excerpts = result.value.excerpts if result.status == "done" else None
        if excerpts is None or video.video_id not in self._pending:
            return None
        replaced = {stored.video_id for stored in self._related(video, result.value).replaces}
        original = with_retries(
            lambda: self._history.original_of(excerpts.fingerprint, video.video_id, video.source, replaced)
        )
        if original is None or replaced or "near_duplicate" in self._plan.policy.retry:
            return replace(video, excerpts=excerpts)
        is_empty = excerpts.num_empty == len(excerpts.spans)
        detail = f"nothing moves, and it shows the scene of {original}" if is_empty else f"a copy of {original}"
        self._rejections.append(rejection_of(video, self._plan.recipe, FootageError("near_duplicate", detail)))
        self._dropped.add(video.video_id)
        self._finish(video, "skipped", f"near_duplicate: {detail}", reason="near_duplicate", num_near_duplicates=1)
        return None

    def take(self, result: PoolResult[PlannedVideo]) -> None:
        """Accept the result of one video, and commit if the batch is full or PUBLISH_SECONDS have passed.

        A video that is temporarily unavailable stays pending.
        """
        if result.item.video_id in self._dropped:
            pass  # a near-duplicate, or another ingest has committed it meanwhile
        elif result.status == "done":
            self._take_work(self._related(result.item, result.value), result.value)
        else:
            self._reject(result.item, self._classify_failure(result))
        self._num_in_batch += 1
        is_full = self._num_in_batch >= self._plan.policy.batch_videos
        if is_full or time.monotonic() - self._published_at > PUBLISH_SECONDS:
            with_retries(self.publish)

    @property
    def deferred(self) -> list[Rejection]:
        """The transient failure of each pending video."""
        return [self._deferred[video_id] for video_id in self._pending]

    def give_up(self) -> None:
        """Reject all pending videos with their transient failures, once the retries are exhausted."""
        for video, rejection in zip(self.pending, self.deferred, strict=True):
            self._rejections.append(rejection)
            self._finish_rejected(video, rejection)

    def publish(self) -> None:
        """Commit the shards of this batch and record its rejections. It is safe to call again after an error."""
        record_clips(self._dataset_uri, self._clips)  # first, so that every visible clip has its row in the clips table
        if self._shards:
            require_written(self._dataset_uri, self._shards)
            publish(self._dataset_uri, self._shards, replaced=self._replaced)
            forget_rejected(self._dataset_uri, sorted({shard.source for shard in self._shards}))
        record_rejected(self._dataset_uri, self._rejections)
        self._begin_batch()

    def _related(self, video: PlannedVideo, work: WorkDone) -> PlannedVideo:
        """Return the plan of a video, now that a worker has compared it with the one that its source had."""
        if work.relation == "another" and not self._plan.policy.prune:
            return replace(video, replaces=(), explanation="name reused: the earlier video stays")
        if work.relation == "continued":
            return replace(video, explanation=f"{video.explanation}: the same recording goes on")
        return video

    def _take_work(self, video: PlannedVideo, work: WorkDone) -> None:
        if work.rejection is not None:
            self._reject(video, work.rejection, work.seconds)
            return
        clips = with_retries(lambda: self._check_duplicates(video, work))
        left_out = {clip.facts.shot for clip in clips if not clip.kept}
        shards = [shard for shard in work.shards if shard.shot not in left_out]
        if not shards:
            cause = FootageError("near_duplicate", describe_clips(clips))
            self._reject(video, rejection_of(video, self._plan.recipe, cause), work.seconds)
            return
        if work.notice:
            logger.warning("%s: %s", video.clip, work.notice)
        self._shards += shards
        self._replaced += video.replaces
        self._finish(
            video,
            _success(video),
            "; ".join(filter(None, (_explain(video, clips, work.num_clamped), work.notice))),
            num_frames=sum(shard.num_rows for shard in shards),
            num_bytes=sum(shard.num_bytes for shard in shards),
            seconds=work.seconds,
            kept=video.excerpts and str(video.excerpts),
            num_near_duplicates=sum(clip.like is not None for clip in clips),
        )

    def _check_duplicates(self, video: PlannedVideo, work: WorkDone) -> list[JudgedClip]:
        """Compare the clips with all earlier clips of the dataset and of this run."""
        replaced = {stored.video_id for stored in video.replaces}
        skips = self._plan.policy.near_duplicates == "skip"
        clips = [self._history.judge(facts, replaced=replaced, skip=skips) for facts in work.clips]
        self._clips += clips
        return clips

    def _reject(self, video: PlannedVideo, rejection: Rejection, seconds: float = 0.0) -> None:
        if rejection.reason == "unavailable":
            self._deferred[video.video_id] = rejection
            return
        self._rejections.append(rejection)
        self._finish_rejected(video, rejection, seconds)

    def _finish_rejected(self, video: PlannedVideo, rejection: Rejection, seconds: float = 0.0) -> None:
        attempts = self._num_attempts.get(video.video_id, 0) + 1
        explanation = explain_rejection(rejection, attempts, self._plan.policy)
        self._finish(video, "rejected", explanation, reason=rejection.reason, seconds=seconds)

    def _classify_failure(self, result: PoolResult[PlannedVideo]) -> Rejection:
        """Classify an actor's failure as a rejection of its video; errors that affect every video are re-raised."""
        error = result.error
        if isinstance(error, GwmError) and not isinstance(error, InputError | FootageError):
            raise error
        is_out_of_memory = isinstance(error, OutOfMemoryError | torch.OutOfMemoryError | MemoryError)
        if error is not None and (is_transient(error) or is_out_of_memory):
            cause = FootageError("unavailable", f"{type(error).__name__}: {error}")
        elif result.status == "died":
            cause = FootageError("crashed", f"the process that read it died, {plural(result.attempts, 'time')}")
        else:
            cause = FootageError("internal", f"{type(error).__name__}: {error}")
        return rejection_of(result.item, self._plan.recipe, cause)

    def _finish(
        self, video: PlannedVideo, status: Status, explanation: str, *, reason: str | None = None, **written: Any
    ) -> None:
        outcome = VideoOutcome(
            source=video.source,
            clip=video.clip,
            status=status,
            reason=reason or video.reason,
            explanation=explanation,
            **written,
        )
        self.outcomes.append(outcome)
        self._pending.pop(video.video_id, None)
        count_video(self._dataset_uri, outcome, len(self._pending))
        if self._on_video is not None:
            self._on_video(outcome)


def _success(video: PlannedVideo) -> Status:
    return "renamed" if video.reason == "renamed" else "ingested"


def _explain(video: PlannedVideo, clips: Sequence[JudgedClip], num_clamped: int) -> str:
    """Explain why the video was ingested, with remarks about its clips and its optical flow."""
    notes = filter(None, (video.explanation, f"{video.excerpts or describe_clips(clips)}"))
    text = ("; " if ":" in video.explanation else ": ").join(notes)
    if num_clamped:
        text += f"; {plural(num_clamped, 'optical flow component')} clamped to {MAX_FLOW_PX:.0f} px"
    return text
