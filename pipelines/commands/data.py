"""The commands that write a dataset, and those that read one."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from pipelines.commands.options import JsonFile, Labels, OptionalModel, Quick, Resting, Sam2, Subject, with_options
from pipelines.commands.tables import print_ignored_files, print_json, print_table, readable_bytes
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

Version = Annotated[int | None, typer.Option(min=0, help="Dataset version; the latest by default.")]
AsJson = Annotated[bool, typer.Option("--json", help="Print the complete result as JSON.")]

_TAR_MB = 1000
_INDENT = 9  # width of the first column of a trace: the longest link kind and two spaces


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
def ingest(
    sources: Sources, dataset: DatasetUri, recipe: RecipeRequest, policy: IngestPolicy, labels: Labels = None
) -> None:
    """Add footage to a dataset: decode it, compute optical flow, and commit both as a new version.

    Videos that are already in the dataset are skipped, so the command is safe to repeat; `gwm plan` is its dry run.
    Unreadable footage is recorded as a rejection (see `gwm rejected`) and does not stop the other videos.
    """
    from pipelines.ingest import ingest_footage

    try:
        summary = ingest_footage(sources=sources, dataset=dataset, recipe=recipe, policy=policy, labels=labels)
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
    if summary.get("labels"):
        typer.echo(summary["labels"])
    if summary.get("drift") and summary["drift"]["has_drifted"]:
        typer.echo(f"data drift: {summary['drift']['sentence']}; see {summary['drift']['page']}")


def segment_dataset(
    dataset: DatasetUri,
    model: OptionalModel = None,
    quick: Quick = False,
    resting: Resting = False,
    subject: Subject = False,
    sam2: Sam2 = False,
) -> None:
    """Segment every clip of a dataset and store the masks in the dataset.

    Clips that already have masks from the same model version or release are skipped, so the command is safe to repeat.
    """
    from pipelines.segment_dataset import segment_stored

    found = segment_stored(dataset, model=model, quick=quick, resting=resting, subject=subject, sam2=sam2)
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


def show(
    dataset: DatasetUri,
    version: Version = None,
    clips: Annotated[int, typer.Option(min=0, help="Maximum number of clips to list; --json lists all.")] = 50,
    as_json: AsJson = False,
) -> None:
    """Describe a dataset: totals, recipes, clips, storage per column, rejections and history."""
    from tasks.dataset.describe import describe_dataset

    found = describe_dataset(dataset, version)
    if as_json:
        print_json(found)
        return
    shown = found.version
    typer.echo(
        f"{found.uri} version {shown.version} (latest: {found.newest_version}), "
        f"written {shown.time.isoformat(timespec='seconds')} by {shown.operation}\n"
        f"{plural(shown.num_clips, 'clip')} of {plural(shown.num_videos, 'video')}, "
        f"{plural(shown.num_frames, 'frame')}, {readable_bytes(found.num_bytes)} in "
        f"{plural(found.num_shards, 'shard')}\n"
        f"optical flow over gaps {', '.join(map(str, found.gaps)) or '(none common to all clips)'}"
    )
    measured = f"bytes per column, measured on {found.num_measured_shards} of {plural(found.num_shards, 'shard')}"
    print_table(found.recipes, title="recipes")
    rows = [{**row, "video": row["video"][:12]} for row in found.clips[:clips]]
    print_table(rows, title=f"clips ({min(clips, len(found.clips))} of {len(found.clips)})")
    print_table(found.columns, title=measured)
    print_table(found.masks, title="masks from gwm segment-dataset")
    print_table(found.rejected, title="rejected")
    print_table(found.history[-5:], title=f"history up to version {shown.version}; gwm datasets lists all")


def trace(
    target: Annotated[
        str,
        typer.Argument(
            metavar="MASK|MODEL|FRAME",
            help="A mask PNG or result folder of gwm segment, a model reference, or DATASET/CLIP/INDEX.",
            show_default=False,
        ),
    ],
    version: Annotated[int | None, typer.Option(min=0, help="Dataset version in which to look up a frame.")] = None,
    clips: Annotated[int, typer.Option(min=0, help="Maximum number of training clips to list; --json lists all.")] = 20,
    as_json: AsJson = False,
) -> None:
    """Show the lineage of a mask, a model or a stored frame.

    The lineage leads from the model through its run, dataset version and shards to the hashes of the footage. A step
    that was not recorded, or whose file no longer exists, is shown as missing.
    """
    from pipelines.runtime.environment import load_settings
    from tasks.inspection.trace import trace as follow

    found = follow(target, load_settings(), version=version)
    if as_json:
        print_json(found)
        return
    for link in found.links:
        typer.echo(f"{link.kind:<{_INDENT}}{link.name}")
        if link.facts:
            typer.echo(" " * _INDENT + " · ".join(f"{name} {value}" for name, value in link.facts.items()))
        if link.problem:
            typer.echo(" " * _INDENT + f"missing: {link.problem}")
    rows = [
        {
            "clip": clip.clip,
            "frames": clip.num_frames,
            "video sha256": clip.video_id,
            "shards": " ".join(clip.shards),
            "source": clip.source,
        }
        for clip in found.clips[:clips]
    ]
    print_table(rows, title=f"trained on ({len(rows)} of {len(found.clips)})")


def verify(
    dataset: DatasetUri,
    version: Version = None,
    sample: Annotated[str, typer.Option(help="Videos to recompute: a percentage such as 1%, or a count.")] = "1%",
    seed: Annotated[int, typer.Option(help="Random seed of the sample.")] = 0,
    weights: Annotated[
        str | None, typer.Option(help="Optical flow weights, if the dataset was ingested with custom ones.")
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Check the integrity of a dataset.

    Every shard in the Delta log must exist, match the hash in its name and have the recorded number of rows. A sample
    of videos is also ingested again, and its images, masks and optical flow are compared with the stored rows. The exit
    status is 1 if anything differs, or if none of the sampled source videos still exists.
    """
    from pipelines.verify import problem_rows, verdict, verify_stored

    report = verify_stored(dataset, version=version, sample=sample, seed=seed, weights=weights, fail=False)
    if as_json:
        print_json(report)
    else:
        print_table(problem_rows(report), title="problems")
        typer.echo(verdict(report))
    if not report.is_sound:
        raise typer.Exit(1)


def preview(
    dataset: DatasetUri,
    out: Annotated[str, typer.Option(help="Output folder, or the path of an .html file.", show_default=False)],
    version: Version = None,
    clips: Annotated[int, typer.Option(min=1, help="Number of clips to show, sampled evenly in name order.")] = 24,
) -> None:
    """Write an HTML page with stored frames, optical flow and masks of a sample of clips."""
    from pipelines.runtime.progress import ConsoleProgress
    from tasks.dataset.catalog import open_dataset
    from tasks.inspection.preview import write_preview
    from tasks.storage.location import location

    snapshot = open_dataset(dataset, version)
    with ConsoleProgress("preview") as progress:
        page = write_preview(snapshot, location(out), max_clips=clips, on_progress=progress)
    typer.echo(page.uri)


def export_dataset(
    dataset: DatasetUri,
    output: Annotated[str, typer.Option("--format", help="webdataset, frames, yolo or coco.", show_default=False)],
    out: Annotated[str, typer.Option(help="Empty folder or s3://bucket/key to write to.", show_default=False)],
    version: Version = None,
    gaps: Annotated[
        str | None, typer.Option(help="Flow gaps to export: davis, fbms, a list such as 1,-1, or none; default: all.")
    ] = None,
    masks: Annotated[
        str | None, typer.Option(help="Export the masks of this method (see gwm show); default: each clip's latest.")
    ] = None,
    tar_mb: Annotated[int, typer.Option(min=1, help="Approximate size of each WebDataset tar file in MB.")] = _TAR_MB,
    max_frames: Annotated[
        int | None, typer.Option(help="With yolo or coco: export at most this many frames; default: 2000.")
    ] = None,
) -> None:
    """Export a dataset as WebDataset tar files, DAVIS-style folders with .flo files, or a detection dataset.

    yolo and coco hold varied frames, model-labelled with the boxes and outlines of `gwm segment-dataset`.
    If the export is interrupted, the same command resumes it. `gwm ingest` can read the output of --format frames.
    """
    if tar_mb != _TAR_MB and output != "webdataset":
        raise typer.BadParameter(f"the format {output} has no tar files: leave it out", param_hint="--tar-mb")
    from pipelines.export_dataset import export_stored

    summary = export_stored(
        dataset, output, out, version, gaps, max_tar_bytes=tar_mb * 1_000_000, masks=masks, max_frames=max_frames
    )
    typer.echo(
        f"{plural(summary['num_frames'], 'frame')} of {summary['dataset']} in {plural(summary['num_parts'], 'part')} "
        f"at {summary['uri']}, {summary['num_written']} of them written now"
    )
    if summary["note"]:
        typer.echo(summary["note"])
