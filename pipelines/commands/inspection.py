"""``gwm show``, ``trace``, ``verify``, ``preview`` and ``export-dataset``: commands that read a dataset."""

from __future__ import annotations

from typing import Annotated

import typer

from pipelines.commands.data import DatasetUri
from pipelines.commands.tables import print_json, print_table, readable_bytes
from tasks.base.text import plural

Version = Annotated[int | None, typer.Option(min=0, help="Dataset version; the latest by default.")]
AsJson = Annotated[bool, typer.Option("--json", help="Print the complete result as JSON.")]

_TAR_MB = 1000
_INDENT = 9  # width of the first column of a trace: the longest link kind and two spaces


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
