"""The outcome of an ingest, per video and in total."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal

from tasks.base.errors import Rejection, is_retried
from tasks.base.options import IngestPolicy
from tasks.ingest.plan import GONE_AND_KEPT, IngestPlan

Status = Literal["ingested", "skipped", "rejected", "renamed", "removed"]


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
