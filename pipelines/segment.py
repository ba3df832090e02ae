"""Flow ``segment-footage``: footage becomes masks, overlays and a page."""

from __future__ import annotations

from typing import Annotated, Any

from prefect import flow, get_run_logger, task

from pipelines.evaluate import find_model
from pipelines.masks import choose_options, name_job, name_version, write_masks
from pipelines.runtime import NOT_FOR_BAD_INPUT, Progress, publish_table
from pipelines.runtime.parameters import CrfName, Natural, Seconds, Share, one_of
from tasks.errors import InputError
from tasks.footage import discover
from tasks.object_options import ObjectOptions
from tasks.segmentation import MASK_FORMATS, SegmentJob
from tasks.weights.optical_flow import ESTIMATORS

_MOST_ROWS = 1000  # of a table in Prefect, whose database keeps one for every run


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
) -> dict[str, Any]:
    """Segment videos, folders of frames, globs and images into the folder ``out``, a path or a URI.

    model: reference; None finds whole things that move. quick: looks less closely. resting: marks what could move, too.
    adapt_steps: trains a given model as many steps on each clip first, without labels (GWM, Table 4: 20).
    formats: of the masks; PNG is always written.
    estimator, weights: optical flow for the choice of the foreground; None chooses it by appearance, auto takes DIS.
    crf: refines masks by a dense CRF: gwm or rcf; without a model they are always refined.
    min_size, min_seconds: leave out objects that cover less of the frame (0 to 1), or are seen for less.
    objects: by number, that cutout, green and rgba show; None takes all.
    allow_empty: no footage is not an error; for schedules that watch a folder.
    Returns a row for each clip and each rejected input, and the page to look at.
    """
    if allow_empty and not has_footage(inputs):
        return {"clips": [], "page": None, "num_rejected": 0, "ignored_files": {}, "hint": None}
    reference = name_model(model) if model else None
    folder = find_model(reference) if reference else None
    options = choose_options(
        folder,
        reference=reference,
        quick=quick,
        adapt_steps=adapt_steps,
        formats=formats,
        crf=crf,
        resting=resting,
        objects=ObjectOptions(min_size=min_size, min_seconds=min_seconds),
        chosen=objects,
    )
    job = name_job(folder, out, options, adapt_steps=adapt_steps, estimator=estimator, weights=weights)
    result = segment_clips(inputs, job)
    publish_clips(result)
    return result


@task(retries=2, retry_delay_seconds=[2, 10], **NOT_FOR_BAD_INPUT)
def has_footage(inputs: list[str]) -> bool:
    """Tell whether any clip is there."""
    try:
        return bool(discover(inputs).items)
    except InputError as error:
        get_run_logger().warning("nothing to segment: %s", error)
        return False


@task(retries=2, retry_delay_seconds=[2, 10], **NOT_FOR_BAD_INPUT)
def name_model(model: str) -> str:
    """Replace an alias such as ``@champion`` by the version that has it now, which provenance can name for good."""
    return name_version(model)


@task(retries=1, retry_delay_seconds=10, persist_result=False, **NOT_FOR_BAD_INPUT)
def segment_clips(inputs: list[str], job: SegmentJob) -> dict[str, Any]:
    """Segment clip by clip."""
    return write_masks(inputs, job, Progress("segment", key="segment"))


@task(persist_result=False)  # Prefect would hash and store all rows
def publish_clips(result: dict[str, Any]) -> None:
    """Attach a table of clips to the flow run; of very many, first those that were rejected or are doubtful."""
    rows, description = result["clips"], f"Segmented; the page is {result['page']}"
    if len(rows) > _MOST_ROWS:
        description += f", with all {len(rows)} clips"
        rows = sorted(rows, key=lambda row: row["status"] == "done")[:_MOST_ROWS]
    publish_table(rows, key="clips", description=description)
