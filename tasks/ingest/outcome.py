"""The outcome of an ingest, per video and in total, and the error budget above which it fails.

Every node of the Ray cluster exports the outcomes for Prometheus, with Ray's own metrics:

=================================  =========  ===================================================================
name in Prometheus                 kind       meaning
=================================  =========  ===================================================================
ray_gwm_ingest_videos_total        counter    videos finished; labels ``status``, and ``reason`` when rejected
ray_gwm_ingest_frames_total        counter    frames written
ray_gwm_ingest_bytes_total         counter    bytes of the shards written
ray_gwm_ingest_video_seconds       histogram  time an actor worked on a video
ray_gwm_ingest_videos_left         gauge      videos of the running ingest that are not finished
=================================  =========  ===================================================================

All have the label ``dataset``. There are no metrics without Ray, that is with ``GWM_INGEST_ACTORS=0``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

import ray
from ray.util.metrics import Counter, Gauge, Histogram

from tasks.base.errors import Rejection, is_retried
from tasks.base.options import IngestPolicy
from tasks.base.text import plural
from tasks.ingest.plan import GONE_AND_KEPT, IngestPlan

Status = Literal["ingested", "skipped", "rejected", "renamed", "removed"]

DEFAULT_PERCENT = 50.0
"""The default error budget. Crawled collections have a few percent of unreadable videos; if most are rejected, the
cause is more likely a wrong folder, a missing codec or a tight limit."""

MIN_VIDEOS_FOR_BUDGET = 10
"""The default budget does not apply to smaller runs, in which one broken video is a large percentage."""

_SECONDS = [0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1000.0, 3000.0]
"""Histogram bucket bounds, which span a few small frames to an hour of video on a CPU."""


@dataclass(frozen=True, kw_only=True)
class VideoOutcome:
    """The outcome for one source.

    ``reason`` is a ``Reason`` of the plan or a ``RejectionReason``. The counts describe the rows that were written.
    ``kept`` describes the excerpts of a long video.
    """

    source: str
    clip: str
    status: Status
    reason: str
    explanation: str
    num_frames: int = 0
    num_bytes: int = 0
    seconds: float = 0.0
    num_near_duplicates: int = 0
    kept: str | None = None

    @property
    def is_in_dataset(self) -> bool:
        """Whether the dataset has the footage now."""
        return self.status in ("ingested", "renamed") or self.reason in ("unchanged", "copy")


OnVideo = Callable[[VideoOutcome], None]


@dataclass(frozen=True, kw_only=True)
class IngestSummary:
    """The result of an ingest.

    Attributes:
        version: The latest version of the dataset afterwards; None if the dataset does not exist.
        ignored_files: The number of files without a video or image extension, by extension.
    """

    version: int | None
    videos: tuple[VideoOutcome, ...]
    ignored_files: Mapping[str, int]

    def num(self, status: Status) -> int:
        """Count the videos with this status."""
        return sum(video.status == status for video in self.videos)


def explain_rejection(rejection: Rejection, attempts: int, policy: IngestPolicy) -> str:
    """Return why footage was rejected and whether the next ingest retries it; ``attempts`` includes this attempt."""
    is_final = not is_retried(rejection.reason, attempts, policy.max_attempts)
    outlook = "" if is_final else ", tried again by the next ingest"
    return f"{rejection.reason}{outlook}: {rejection.detail}"


def outcomes_of_plan(plan: IngestPlan) -> list[VideoOutcome]:
    """Return the outcomes that need no work: skipped videos, videos whose source is missing, and unreadable sources."""
    skipped = [
        VideoOutcome(
            source=video.source,
            clip=video.clip,
            status="skipped",
            reason=video.reason,
            explanation=video.explanation,
        )
        for video in plan.to_skip
    ]
    gone = [
        VideoOutcome(
            source=video.source,
            clip=video.clip,
            status="removed" if plan.policy.prune else "skipped",
            reason="gone",
            explanation="gone from source: removed" if plan.policy.prune else GONE_AND_KEPT,
        )
        for video in plan.gone
    ]
    rejected = [
        VideoOutcome(
            source=rejection.source,
            clip="",
            status="rejected",
            reason=rejection.reason,
            explanation=explain_rejection(rejection, 1, plan.policy),
        )
        for rejection in plan.rejections
    ]
    return [*skipped, *gone, *rejected]


def over_budget(num_ingested: int, num_rejected: int, max_percent: float | None = None) -> str | None:
    """Return an error message if too much footage was rejected, else None. Skipped videos do not count.

    ``max_percent`` refers to the videos processed in this run. None means DEFAULT_PERCENT, provided that there were at
    least MIN_VIDEOS_FOR_BUDGET of them.
    """
    num_tried = num_ingested + num_rejected
    if num_tried == 0 or (max_percent is None and num_tried < MIN_VIDEOS_FOR_BUDGET):
        return None
    allowed = DEFAULT_PERCENT if max_percent is None else max_percent
    percent = 100.0 * num_rejected / num_tried
    if percent <= allowed:
        return None
    return (
        f"{num_rejected} of {plural(num_tried, 'source')} rejected, {percent:.1f} %, more than the {allowed:g} % "
        "allowed; the others are in the dataset, and gwm rejected lists the reasons"
    )


def count_video(dataset: str, outcome: VideoOutcome, num_left: int) -> None:
    """Add a finished video, with its frames and bytes, to the metrics."""
    if not ray.is_initialized():
        return
    videos, frames, size, took, left = _metrics()
    tags = {"dataset": dataset}
    reason = outcome.reason if outcome.status == "rejected" else ""
    videos.inc(1, tags=tags | {"status": outcome.status, "reason": reason})
    for counter, amount in ((frames, outcome.num_frames), (size, outcome.num_bytes)):
        if amount:
            counter.inc(amount, tags=tags)
    took.observe(outcome.seconds, tags=tags)
    left.set(num_left, tags=tags)


@lru_cache(maxsize=1)
def _metrics() -> tuple[Counter, Counter, Counter, Histogram, Gauge]:
    """Create the metrics once per process."""
    keys = ("dataset",)
    return (
        Counter("gwm_ingest_videos", description="Videos finished.", tag_keys=("dataset", "status", "reason")),
        Counter("gwm_ingest_frames", description="Frames written.", tag_keys=keys),
        Counter("gwm_ingest_bytes", description="Bytes of shards written.", tag_keys=keys),
        Histogram("gwm_ingest_video_seconds", description="Seconds per video.", boundaries=_SECONDS, tag_keys=keys),
        Gauge("gwm_ingest_videos_left", description="Videos not finished.", tag_keys=keys),
    )
