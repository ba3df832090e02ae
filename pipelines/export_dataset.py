"""Flow ``export-dataset``: write a dataset version as files for other tools."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated, Any

from prefect import flow, task

from pipelines.runtime.parameters import Natural, one_of
from pipelines.runtime.progress import Progress, publish_table
from pipelines.runtime.retries import retried
from tasks.dataset.catalog import open_dataset
from tasks.inspection.export import DEFAULT_TAR_BYTES, EXPORT_FORMATS, export_dataset
from tasks.storage.location import location
from tasks.weights.optical_flow import parse_gaps


@flow(name="export-dataset")
def export_stored(
    dataset: str,
    output: Annotated[str, one_of(EXPORT_FORMATS)],
    out: str,
    version: Natural | None = None,
    gaps: str | None = None,
    max_tar_bytes: int = DEFAULT_TAR_BYTES,
    masks: str | None = None,
    max_frames: Natural | None = None,
) -> dict[str, Any]:
    """Export a dataset version. If the export is interrupted, another run resumes it.

    Args:
        dataset: Path or URI of the dataset.
        output: The format: webdataset or frames, or yolo or coco for a model-labelled detection dataset.
        out: Folder or URI to write to.
        version: Dataset version; by default the newest.
        gaps: Frame gaps whose optical flow is exported: a preset, a list such as 1,-1, or none. By default, all gaps
            that every clip has.
        max_tar_bytes: Size limit of one WebDataset tar file.
        masks: Name of the method whose masks are exported; by default each clip's latest masks.
        max_frames: Limit on the frames of a detection dataset; by default 2000.
    """
    summary = write_export(dataset, version, output, out, gaps, max_tar_bytes, masks, max_frames)
    publish_export(summary)
    return summary


@task(**retried(5, 60))
def write_export(
    dataset: str,
    version: int | None,
    output: str,
    out: str,
    gaps: str | None,
    max_tar_bytes: int,
    masks: str | None,
    max_frames: int | None = None,
) -> dict[str, Any]:
    """Write the parts that do not exist yet."""
    snapshot = open_dataset(dataset, version)
    wanted: tuple[int, ...] | None = None
    if gaps is not None:
        wanted = () if gaps == "none" else parse_gaps(gaps)
    with Progress("export", key="export") as progress:
        summary = export_dataset(
            snapshot,
            location(out),
            output=output,
            gaps=wanted,
            masks=masks,
            max_tar_bytes=max_tar_bytes,
            max_frames=max_frames,
            on_progress=progress,
        )
    return {"dataset": str(snapshot.pin), **asdict(summary)}


@task(**retried(2, 10))
def publish_export(summary: dict[str, Any]) -> None:
    """Attach a summary table to the flow run."""
    publish_table([summary], key="export", description=f"Exported {summary['dataset']} to {summary['uri']}")
