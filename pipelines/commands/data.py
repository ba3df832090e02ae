"""``gwm plan``, ``gwm ingest``, ``gwm segment-dataset``, ``gwm datasets``, ``gwm rejected`` and ``gwm vacuum``."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from pipelines.commands.options import JsonFile, OptionalModel, Quick, Resting, Sam2, with_options
from pipelines.commands.tables import print_ignored_files, print_table
from tasks.base.errors import DatasetError, ErrorBudgetError, parse_reasons
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.text import plural

Sources = Annotated[
    list[str],
    typer.Argument(help="Videos, folders of videos or frames, DAVIS roots, globs or fsspec URIs.", show_default=False),
]
DatasetUri = Annotated[
    str, typer.Option("--dataset", help="The dataset: a folder or s3://bucket/key.", show_default=False)
]


@with_options(recipe=RecipeRequest, policy=IngestPolicy)
def plan(
    sources: Sources,
    recipe: RecipeRequest,
    policy: IngestPolicy,
    dataset: Annotated[str | None, typer.Option(help="The dataset to ingest into; not with --segment.")] = None,
    masks: Annotated[
        bool,
        typer.Option("--segment", help="Plan `gwm segment` instead. For other options, use `gwm segment --plan`."),
    ] = False,
    cost: Annotated[bool, typer.Option(help="Estimate the cost by processing a sample of about 1 %.")] = True,
    json_file: JsonFile = None,
) -> None:
    """Dry run of `gwm ingest`: show what it would do with each video, why, and at what cost.

    Nothing is written. The footage is read once, because videos are identified by a hash of their content.
    """
    from pipelines.commands.cost import plan_footage, plan_masks

    if masks:
        if dataset is not None or not cost or (recipe, policy) != (RecipeRequest(), IngestPolicy()):
            raise typer.BadParameter("--segment takes no option of an ingest: leave it out, or use gwm segment --plan")
        from pipelines.masks import choose_predictor
        from tasks.segmentation.runs.clip_run import SegmentOptions

        _write_json(json_file, plan_masks(sources, choose_predictor(None), SegmentOptions()))
        return
    if dataset is None:
        raise typer.BadParameter("pass --dataset to plan an ingest, or --segment to plan segmentation")
    planned = plan_footage(sources, dataset, recipe, policy, cost=cost)
    print_table(planned["videos"], title="footage")
    print_table(planned["totals"], title="totals")
    print_ignored_files(planned["ignored_files"])
    for line in planned["cost_lines"]:
        typer.echo(line)
    _write_json(json_file, planned)


@with_options(recipe=RecipeRequest, policy=IngestPolicy)
def ingest(sources: Sources, dataset: DatasetUri, recipe: RecipeRequest, policy: IngestPolicy) -> None:
    """Add footage to a dataset: decode it, compute optical flow, and commit both as a new version.

    Videos that are already in the dataset are skipped, so the command is safe to repeat; `gwm plan` is its dry run.
    Unreadable footage is recorded as a rejection (see `gwm rejected`) and does not stop the other videos.
    """
    from pipelines.ingest import ingest_footage

    try:
        summary = ingest_footage(sources=sources, dataset=dataset, recipe=recipe, policy=policy)
    except ErrorBudgetError as error:
        _print_summary(error.summary, dataset)
        raise
    _print_summary(summary, dataset)


def _print_summary(summary: Any, dataset: str) -> None:
    print_table(summary["videos"], title="footage")
    print_ignored_files(summary["ignored_files"])
    rare = {"renamed": "num_renamed", "removed": "num_removed", "near-duplicate clips": "num_near_duplicates"}
    changes = [f"{name} {summary[key]}" for name, key in rare.items() if summary[key]]
    counts = [f"{name} {summary[f'num_{name}']}" for name in ("ingested", "skipped", "rejected")]
    typer.echo(f"{', '.join(counts + changes)}: {dataset} is at version {summary['version']}")
    if summary.get("kept"):
        typer.echo(summary["kept"])
    if summary.get("drift") and summary["drift"]["has_drifted"]:
        typer.echo(f"data drift: {summary['drift']['sentence']}; see {summary['drift']['page']}")


def segment_dataset(
    dataset: DatasetUri,
    model: OptionalModel = None,
    quick: Quick = False,
    resting: Resting = False,
    sam2: Sam2 = False,
) -> None:
    """Segment every clip of a dataset and store the masks in the dataset.

    Clips that already have masks from the same model version or release are skipped, so the command is safe to repeat.
    """
    from pipelines.segment_dataset import segment_stored

    found = segment_stored(dataset, model=model, quick=quick, resting=resting, sam2=sam2)
    print_table([{"clip": clip, "reason": reason} for clip, reason in found["failed"].items()], title="not segmented")
    warned = [{"clip": clip, "warning": warning} for clip, warning in found["warnings"].items()]
    print_table(warned, title="warnings (they name options of gwm segment)")
    counts = f"segmented {plural(found['num_made'], 'clip')} with {found['method']}, {found['num_there']} already done"
    typer.echo(f"{counts}; to see the masks: gwm preview --dataset {dataset} --out ./preview")


def datasets(uri: DatasetUri) -> None:
    """List the versions of a dataset.

    To train on an earlier version, use `gwm train --version N`.
    """
    from tasks.dataset.catalog import list_versions
    from tasks.dataset.describe import version_rows

    print_table(version_rows(list_versions(uri)), title=f"versions of {uri}")


def rejected(
    uri: DatasetUri,
    reason: Annotated[list[str] | None, typer.Option(help="List only this rejection reason; repeatable.")] = None,
    json_file: JsonFile = None,
) -> None:
    """List the footage that ingests rejected, and why.

    Each row has the stage, the reason, the number of attempts, and the times of the first and the last attempt. To
    retry, run `gwm ingest SOURCES --dataset URI --retry REASON`.
    """
    rows = describe_rejected(uri, reason or ())
    print_table(rows, title=f"rejected by {uri}")
    counts = ", ".join(f"{number} {name}" for name, number in Counter(row["reason"] for row in rows).most_common())
    typer.echo(f"{len(rows)} rejected" + (f": {counts}" if rows else ""))
    _write_json(json_file, rows)


def describe_rejected(uri: str, reasons: Sequence[str] = ()) -> list[dict[str, Any]]:
    """Return one row for each rejection of a dataset with one of ``reasons``, or with any; newest first.

    The column ``next_ingest`` says whether an ingest with default options will retry the footage or skip it.
    Raises InputError for an unknown reason, and DatasetError if the dataset does not exist.
    """
    from tasks.dataset.catalog import dataset_exists
    from tasks.dataset.rejections import read_rejected

    wanted = parse_reasons(reasons or ("all",))
    recorded = read_rejected(uri)
    if not recorded and not dataset_exists(uri):
        raise DatasetError(f"no dataset at {uri}: create it with gwm ingest")
    defaults = IngestPolicy()
    return [
        {
            "id": rejection.video_id,
            "source": rejection.source,
            "stage": rejection.stage,
            "reason": rejection.reason,
            "next_ingest": "tries again" if rejection.is_tried_again(defaults) else "leaves it out",
            "attempts": rejection.attempts,
            "first_seen": rejection.first_seen.isoformat(timespec="seconds"),
            "last_seen": rejection.last_seen.isoformat(timespec="seconds"),
            "detail": rejection.detail,
        }
        for rejection in recorded
        if rejection.reason in wanted
    ]


def _write_json(file: str | None, content: Any) -> None:
    from tasks.storage.location import location

    if file is not None:
        location(file).write_bytes(f"{json.dumps(content, indent=1)}\n".encode())


def vacuum(
    uri: DatasetUri,
    older_than: Annotated[
        float,
        typer.Option(min=0, help="Remove only files older than this many hours; must exceed your longest ingest."),
    ] = 24,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the files without removing them.")] = False,
) -> None:
    """Remove orphaned files left by interrupted runs.

    Every version of the dataset stays complete.
    """
    from tasks.dataset.vacuum import vacuum as remove_unused

    sizes = remove_unused(uri, older_than_hours=older_than, dry_run=dry_run)
    for path in sizes:
        typer.echo(path)
    verb = "would remove" if dry_run else "removed"
    typer.echo(
        f"{verb} {plural(len(sizes), 'file')} ({sum(sizes.values()) / 1e6:.1f} MB) older than {older_than:g} h and "
        "not used by any version of the dataset"
    )
