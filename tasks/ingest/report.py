"""The rows and totals that ``gwm plan`` prints, and the error budget above which an ingest fails."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tasks.base.text import plural
from tasks.dataset.snapshot import StoredVideo
from tasks.ingest.cost import ExpectedSize
from tasks.ingest.plan import GONE_AND_KEPT, IngestPlan, PlannedVideo

DEFAULT_PERCENT = 50.0
"""The default error budget. Crawled collections have a few percent of unreadable videos; if most are rejected, the
cause is more likely a wrong folder, a missing codec or a tight limit."""

MIN_VIDEOS_FOR_BUDGET = 10
"""The default budget does not apply to smaller runs, in which one broken video is a large percentage."""


@dataclass(frozen=True, kw_only=True)
class PlanLine:
    """The plan for one source, for display.

    Attributes:
        what: The kind of action, such as "new" or "recipe changed".
        num_bytes: The size of the footage, or of the stored shards if the source is missing.
        num_frames: The number of stored rows, or the number expected from the header; None if unknown.
        seconds: The duration of the footage, if it will be ingested.
    """

    what: str
    source: str
    clip: str
    why: str
    num_bytes: int = 0
    num_frames: int | None = None
    seconds: float | None = None


@dataclass(frozen=True, kw_only=True)
class PlanTotal:
    """Sums over all lines of one kind; ``num_unknown`` counts the lines whose number of frames is unknown."""

    what: str
    num_videos: int
    num_bytes: int
    num_frames: int
    minutes: float
    num_unknown: int


def plan_lines(
    plan: IngestPlan, footage: Mapping[str, ExpectedSize], stored: Sequence[StoredVideo]
) -> tuple[PlanLine, ...]:
    """Return the lines of a plan: the footage in order, then missing videos, then unreadable sources.

    ``footage`` is the result of ``read_headers``, and ``stored`` lists the videos of the dataset.
    """
    frames = {video.video_id: video.num_frames for video in stored}
    lines = [_line(video, footage.get(video.source), frames) for video in plan.videos]
    prunes = plan.policy.prune
    gone = [
        PlanLine(
            what="to be removed" if prunes else "gone",
            source=video.source,
            clip=video.clip,
            why="gone from source" if prunes else GONE_AND_KEPT,
            num_bytes=video.num_bytes,
            num_frames=video.num_frames,
        )
        for video in plan.gone
    ]
    unread = [
        PlanLine(
            what="can not be read",
            source=rejection.source,
            clip="",
            why=f"{rejection.reason}: {rejection.detail}",
            num_frames=0,
        )
        for rejection in plan.rejections
    ]
    return (*lines, *gone, *unread)


def plan_totals(lines: Sequence[PlanLine]) -> tuple[PlanTotal, ...]:
    """Return the sums for every kind of line, in the order in which the kinds appear."""
    kinds = {what: [line for line in lines if line.what == what] for what in dict.fromkeys(line.what for line in lines)}
    return tuple(
        PlanTotal(
            what=what,
            num_videos=len(group),
            num_bytes=sum(line.num_bytes for line in group),
            num_frames=sum(line.num_frames or 0 for line in group),
            minutes=sum(line.seconds or 0.0 for line in group) / 60,
            num_unknown=sum(line.num_frames is None for line in group),
        )
        for what, group in kinds.items()
    )


def _line(video: PlannedVideo, footage: ExpectedSize | None, stored_frames: Mapping[str, int]) -> PlanLine:
    why = video.explanation
    if footage is not None and footage.problem:
        why = f"{why}; will be rejected: {footage.problem}"
    if footage is not None and footage.kept:
        why = f"{why}; {footage.kept}"
    return PlanLine(
        what=video.reason.replace("_", " "),
        source=video.source,
        clip=video.clip,
        why=why,
        num_bytes=video.wanted.num_bytes,
        num_frames=footage.num_frames if footage else stored_frames.get(video.wanted.video_id),
        seconds=footage.seconds if footage else None,
    )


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
