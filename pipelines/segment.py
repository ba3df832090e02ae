"""Flow ``segment-footage``: write masks, overlays and an overview page for footage."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Any

from prefect import flow, get_run_logger, task
from pydantic import Field

from pipelines.evaluate import find_model
from pipelines.masks import choose_predictor, resolve_alias, write_masks
from pipelines.priority import yield_cpus
from pipelines.runtime.parameters import CrfName, Natural, Seconds, Share, one_of
from pipelines.runtime.progress import Progress, publish_table
from pipelines.runtime.retries import retried
from tasks.base.errors import InputError
from tasks.base.options import ObjectOptions
from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.results.formats import MASK_FORMATS
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.weights.optical_flow import ESTIMATORS

_MAX_ROWS = 1000  # of the table artifact, which Prefect's database keeps for every run


@flow(name="segment-footage")
def segment_footage(
    inputs: list[str],
    model: str | None = None,
    out: str = "segmented",
    quick: bool = False,
    adapt_steps: Natural = 0,
    formats: list[Annotated[str, one_of(MASK_FORMATS)]] | None = None,
    estimator: Annotated[str, one_of(("auto", *ESTIMATORS))] | None = "auto",
    weights: str | None = None,
    crf: CrfName | None = None,
    resting: bool = False,
    min_size: Share = ObjectOptions.min_size,
    min_seconds: Seconds = ObjectOptions.min_seconds,
    objects: list[Natural] | None = None,
    allow_empty: bool = False,
    sam2: bool = False,
    max_pixels: Natural | None = None,
    frame_rate: Annotated[float, Field(ge=0.01, le=1000)] | None = None,
    only: list[str] | None = None,
    subject: bool = False,
    tables_only: bool = False,
) -> dict[str, Any]:
    """Segment videos, folders of frames, globs and images.

    Args:
        inputs: Paths, globs or URIs of the footage.
        model: ``realtime`` or the reference of a trained model; by default the default pipeline.
        out: Path or URI of the output folder.
        quick: Faster, with coarser masks.
        adapt_steps: Fine-tune the model on each clip for this many steps first, without labels (GWM, Table 4: 20).
        formats: Output formats besides the PNG masks.
        tables_only: Leave out ``masks/`` and the overlay, which is faster.
        estimator: Optical flow estimator; ``auto`` is DIS. With None, the foreground is chosen by appearance.
        weights: Path or URI of the estimator's weights.
        crf: Dense CRF preset that refines a trained model's masks. The default pipeline always refines its masks.
        resting: Also segment stationary objects.
        subject: Segment only the main subject of each shot, as one object.
        min_size: Drop objects that cover a smaller fraction of the frame.
        min_seconds: Drop objects that are visible for a shorter time.
        objects: Ids of the objects that the formats cutout, green and rgba show; by default all.
        allow_empty: Do not fail if there is no footage; for schedules that watch a folder.
        sam2: Let SAM 2 track the objects: more accurate and slower, but not label-free.
        max_pixels: Analyse a static camera at about this many pixels per frame, such as 230400 for 640 x 360.
        frame_rate: True frames per second; replaces the times in the files.
        only: Keep only these kinds of objects; needs a model that knows kinds.

    Returns:
        A row for each clip and each rejected input, and the URI of the overview page.
    """
    yield_cpus()
    if allow_empty and not has_footage(inputs):
        return {"clips": [], "page": None, "num_rejected": 0, "ignored_files": {}, "hint": None}
    reference = pin_model_version(model) if model else None
    folder = find_model(reference) if reference else None
    flags: dict[str, Any] = {"quick": quick, "resting": resting, "subject": subject, "sam2": sam2}
    spec = choose_predictor(folder, reference, adapt_steps=adapt_steps, crf=crf, max_pixels=max_pixels, **flags)
    limits = ObjectOptions(min_size=min_size, min_seconds=min_seconds, only=tuple(only or ()))
    decode = DecodeOptions(assumed_frame_rate=frame_rate)
    options = SegmentOptions(
        decode=decode, formats=tuple(formats or ()), chosen=tuple(objects or ()), tables_only=tables_only
    )
    result = segment_clips(inputs, _with_estimator(replace(spec, limits=limits), estimator, weights), out, options)
    publish_clips(result)
    return result


def _with_estimator(spec: PredictorSpec, estimator: str | None, weights: str | None) -> PredictorSpec:
    """Return the predictor with this optical flow estimator; raises InputError if that would be ignored."""
    if not (spec.preset.pipeline.uses_flow or spec.adaptation) and (weights or estimator not in ("auto", None)):
        raise InputError(f"got an optical flow estimator, but the model {spec.reference} uses none: leave it out")
    if weights and estimator is None:
        raise InputError(f"got the weights {weights} without an estimator: name one, or leave them out")
    return replace(spec, estimator=estimator, weights=weights)


@task(**retried(2, 10))
def has_footage(inputs: list[str]) -> bool:
    """Return whether the inputs contain any clip."""
    try:
        return bool(discover(inputs).items)
    except InputError as error:
        get_run_logger().warning("nothing to segment: %s", error)
        return False


@task(**retried(2, 10))
def pin_model_version(model: str) -> str:
    """Resolve an alias such as ``@champion`` to its current version, so that provenance names a fixed model."""
    return resolve_alias(model)


@task(persist_result=False, **retried(10))
def segment_clips(
    inputs: list[str], spec: PredictorSpec, out: str, options: SegmentOptions | None = None
) -> dict[str, Any]:
    """Segment all clips."""
    return write_masks(inputs, spec, out, Progress("segment", key="segment"), options)


@task(persist_result=False, **retried(2, 10))  # Prefect would hash and store all rows
def publish_clips(result: dict[str, Any]) -> None:
    """Log the clips and attach them to the flow run; a truncated table lists rejected and flagged clips first."""
    rows = result["clips"]
    num_rejected = result["num_rejected"]
    description = f"segmented {len(rows) - num_rejected}, rejected {num_rejected}; overview: {result['page']}"
    if len(rows) > _MAX_ROWS:
        description += f", with all {len(rows)} clips"
        rows = sorted(rows, key=lambda row: row["status"] == "done")[:_MAX_ROWS]
    publish_table(rows, key="clips", description=description)
