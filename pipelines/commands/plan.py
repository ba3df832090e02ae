"""``gwm plan``: show what ``ingest-footage`` would do, and estimate its cost."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

from pipelines.commands.cost import cost_lines
from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import ConsoleProgress
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.dataset.catalog import present_videos
from tasks.ingest.cost import estimate_cost, read_headers
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.report import plan_lines, plan_totals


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
