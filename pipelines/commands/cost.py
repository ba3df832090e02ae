"""The cost estimate of ``gwm segment --plan`` and ``gwm plan --segment``, and the formatting of cost estimates."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

import typer

from pipelines.commands.tables import print_ignored_files, print_table, readable_bytes
from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import ConsoleProgress
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.text import plural
from tasks.dataset.catalog import present_videos
from tasks.ingest.cost import Cost, estimate_cost, read_headers
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.report import plan_lines, plan_totals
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


# ``gwm plan``: show what ``ingest-footage`` would do, and estimate its cost.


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
        "totals": [asdict(total) for total in plan_totals(lines)],
        "cost": None if estimated is None else asdict(estimated),
        "cost_lines": [] if estimated is None else cost_lines(estimated),
    }
