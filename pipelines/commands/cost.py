"""The dry runs ``gwm plan`` and ``gwm segment --plan``: what would be done with the footage, and at what cost."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

import typer

from pipelines.commands.tables import print_ignored_files, print_table, readable_bytes
from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import ConsoleProgress
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.text import plural
from tasks.dataset.catalog import present_videos
from tasks.dataset.snapshot import StoredVideo
from tasks.ingest.cost import Cost, ExpectedSize, estimate_cost, read_headers
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.plan import GONE_AND_KEPT, IngestPlan, PlannedVideo
from tasks.ingest.recipes import make_recipe
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.cost import estimate_masks
from tasks.segmentation.runs.segment import clip_tasks, find_clips


def plan_masks(inputs: list[str], spec: PredictorSpec, options: SegmentOptions) -> dict[str, Any]:
    """Print the estimated cost of segmenting the inputs, and return it as JSON-ready values. Nothing is written."""
    found = find_clips(inputs, options.decode)
    clips = clip_tasks(found.items)
    with ConsoleProgress("read headers") as progress:
        footage = read_headers(clips, options.decode, progress)
    with ConsoleProgress("segment a sample"):
        cost = estimate_masks(clips, footage, spec, options, load_settings())
    rejected = {item.source: f"{item.reason}: {item.detail}" for item in found.rejections}
    rejected |= {source: each.problem for source, each in footage.items() if each.problem}
    total = {
        "clips": sum(not each.problem for each in footage.values()),
        "frames": sum(each.num_frames or 0 for each in footage.values()),
        "minutes": sum(each.seconds or 0.0 for each in footage.values()) / 60,
        "rejected": len(rejected),
    }
    rows = [{"source": source, "why": why} for source, why in rejected.items()]
    lines = cost_lines(cost) if cost else []
    print_table(rows, title="will be rejected")
    print_table([total], title="to segment")
    print_ignored_files(found.ignored_files)
    for line in lines:
        typer.echo(line)
    return {
        "rejected": rows,
        "ignored_files": dict(found.ignored_files),
        "totals": [total],
        "cost": cost and asdict(cost),
        "cost_lines": lines,
    }


def cost_lines(cost: Cost) -> list[str]:
    """Format the expected cost, its range, and the size of the sample that it was measured on."""
    seconds = cost.worker_seconds
    percent = 100.0 * cost.num_samples / cost.num_videos
    lines = [
        f"sample:  {cost.num_samples} of {plural(cost.num_videos, 'video')} ({percent:.1f} %), "
        f"{plural(cost.num_sampled_frames, 'frame')} processed",
        f"compute: {duration_text(seconds.expected)} of one worker ({duration_text(seconds.low)} to "
        f"{duration_text(seconds.high)}); {duration_text(seconds.expected / cost.num_workers)} on {cost.num_workers}",
        f"stored:  {readable_bytes(cost.stored_bytes.expected)} ({readable_bytes(cost.stored_bytes.low)} to "
        f"{readable_bytes(cost.stored_bytes.high)})",
    ]
    if cost.num_unknown:
        lines.append(f"not included: {plural(cost.num_unknown, 'video')} of unknown length")
    return [*lines, *(f"sample rejected: {problem}" for problem in cost.problems)]


def duration_text(seconds: float) -> str:
    """Format a duration in a suitable unit.

    >>> duration_text(42.4), duration_text(5400)
    ('42.4 s', '1.5 h')
    """
    for unit, length in (("h", 3600.0), ("min", 60.0)):
        if seconds >= length:
            return f"{seconds / length:.1f} {unit}"
    return f"{seconds:.1f} s"


def plan_footage(
    sources: list[str], dataset: str, request: RecipeRequest, policy: IngestPolicy, *, cost: bool
) -> dict[str, Any]:
    """Plan an ingest as the flow does, and read the headers of the videos to ingest. Nothing is written.

    Returns the rows, the totals and the cost estimate as JSON-ready values. The estimate requires processing a sample;
    with ``cost=False`` that is skipped and the estimate is None.
    """
    recipe = make_recipe(request, dataset, read_only=True)
    with ConsoleProgress("read footage") as progress:
        plan = prepare_ingest(
            sources, dataset, recipe, policy=policy, read_only=True, on_progress=progress, settings=load_settings()
        )
    with ConsoleProgress("read headers") as progress:
        footage = read_headers(plan.to_ingest, recipe, progress)
    estimated = estimate_cost(plan, dataset, footage, load_settings(), weights=request.weights) if cost else None
    if estimated:
        footage = {source: replace(it, kept=estimated.kept.get(source, it.kept)) for source, it in footage.items()}
    lines = plan_lines(plan, footage, present_videos(dataset))
    return {
        "dataset": dataset,
        "recipe": recipe.model_dump(mode="json"),
        "videos": [asdict(line) for line in lines],
        "ignored_files": dict(plan.ignored_files),
        "totals": plan_totals(lines),
        "cost": None if estimated is None else asdict(estimated),
        "cost_lines": [] if estimated is None else cost_lines(estimated),
    }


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


def plan_totals(lines: Sequence[PlanLine]) -> list[dict[str, Any]]:
    """Return the sums for every kind of line, in the order in which the kinds appear."""
    kinds = defaultdict[str, list[PlanLine]](list)
    for line in lines:
        kinds[line.what].append(line)
    return [
        {
            "what": what,
            "num_videos": len(group),
            "num_bytes": sum(line.num_bytes for line in group),
            "num_frames": sum(line.num_frames or 0 for line in group),
            "minutes": sum(line.seconds or 0.0 for line in group) / 60,
            "num_unknown": sum(line.num_frames is None for line in group),
        }
        for what, group in kinds.items()
    ]
