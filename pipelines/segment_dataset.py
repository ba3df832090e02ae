"""Flow ``segment-dataset``: segment the clips of a dataset that have no masks yet."""

from __future__ import annotations

import time
from datetime import timedelta
from typing import Any

from prefect import flow, get_run_logger, task

from pipelines.evaluate import find_model
from pipelines.masks import choose_predictor
from pipelines.priority import yield_cpus
from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import Progress, publish_facts
from pipelines.runtime.retries import retried
from pipelines.segment import pin_model_version
from tasks.dataset.catalog import dataset_exists
from tasks.dataset.snapshot import StoredClip
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.dataset import segment_dataset


@flow(name="segment-dataset")
def segment_stored(
    dataset: str,
    model: str | None = None,
    quick: bool = False,
    resting: bool = False,
    redo: bool = True,
    allow_empty: bool = False,
    sam2: bool = False,
    subject: bool = False,
) -> dict[str, Any]:
    """Segment all clips of a dataset that have no masks by the chosen method, and store the masks in the dataset.

    Args:
        dataset: Path or URI of the dataset.
        model: Reference of a trained model; by default the default pipeline runs.
        quick: Trade accuracy for speed.
        resting: Also segment stationary objects that could move, such as people and animals.
        subject: Segment only the main subject of each shot, as one object.
        redo: Replace masks made by another version of the model, or by an earlier release.
        allow_empty: Succeed if there is no dataset yet, for schedules that start before the first ingest.
        sam2: Let SAM 2 track the objects: more accurate and slower, but not label-free.

    Returns:
        The number of clips that were segmented and that already had masks, the error of each failed clip, and the
        warning of each doubtful one.
    """
    if allow_empty and not has_dataset(dataset):
        return {"num_made": 0, "num_there": 0, "failed": {}, "warnings": {}}
    reference = pin_model_version(model) if model else None
    folder = find_model(reference) if reference else None
    spec = choose_predictor(folder, reference, quick=quick, resting=resting, subject=subject, sam2=sam2)
    result = segment_clips(dataset, spec, redo)
    publish_masks(result)
    return result


@task(**retried(2, 10))
def has_dataset(dataset: str) -> bool:
    """Return whether anything was ingested yet."""
    exists = dataset_exists(dataset)
    if not exists:
        get_run_logger().warning("nothing to segment: there is no dataset at %s yet", dataset)
    return exists


@task(**retried(10))
def segment_clips(dataset: str, spec: PredictorSpec, redo: bool) -> dict[str, Any]:
    """Segment the clips without masks. A retry does only the remainder."""
    yield_cpus()
    began = time.monotonic()
    num_frames = 0
    with Progress("segment", key="segment") as progress:

        def report(clip: StoredClip, done: int, total: int) -> None:
            nonlocal num_frames
            seconds = time.monotonic() - began
            num_frames += clip.num_frames
            left = timedelta(seconds=round(seconds / done * (total - done)))
            progress(done, total, f"clips, {num_frames / seconds:.1f} frames/s, {left} left, {clip.clip}")

        found = segment_dataset(dataset, spec, load_settings(), redo=redo, on_clip=report)
    return {**vars(found), "method": str(found.method)}


@task(**retried(2, 10))
def publish_masks(result: dict[str, Any]) -> None:
    """Attach a summary table to the flow run."""
    counts = f"segmented {result['num_made']}, skipped {result['num_there']}, failed {len(result['failed'])}"
    publish_facts(result, key="masks", description=f"Masks of {result['uri']} by {result['method']}: {counts}")
