"""The task of the flow ``evaluate-model`` for benchmarks that score each object: DAVIS2017, YouTube-VIS and MOT."""

from __future__ import annotations

import hashlib
import json
import logging
import time
from typing import Any

from prefect import task

from pipelines.masks import choose_options, progress_position
from pipelines.runtime import RETRY_TRANSIENT, Progress, load_settings
from tasks.compute import select_device
from tasks.evaluation import with_nulls
from tasks.evaluation.objects import evaluate_objects
from tasks.registry import load_model
from tasks.segmentation import SegmentJob, workers_for
from tasks.storage import location
from tasks.weights.optical_flow import build_estimator

logger = logging.getLogger(__name__)


@task(retries=1, retry_delay_seconds=10, **RETRY_TRANSIENT)
def score_objects(
    folder: str | None,
    reference: str,
    benchmark: str,
    root: str,
    sequences: list[str] | None,
    json_file: str | None,
    report: str | None,
    crf: str | None = None,
    quick: bool = False,
    resting: bool = False,
    sam2: bool = False,
) -> dict[str, Any]:
    """Segment every sequence as ``gwm segment`` does, score each object, and write the requested files.

    ``folder`` holds the model; None uses the default pipeline.
    """
    settings, began = load_settings(), time.monotonic()
    device = select_device(settings)
    options = choose_options(folder, quick=quick, resting=resting, sam2=sam2, adapt_steps=0, formats=None, crf=crf)
    model = load_model(folder, device=device)
    asked = (benchmark, root, sequences, model.weights_sha256, options)
    key = hashlib.sha256(repr(asked).encode()).hexdigest()[:20]
    work = (location(settings.runs_uri or settings.home_path) / "evaluations" / key).uri  # workers write masks here
    job = SegmentJob(folder=folder, out=work, estimator=options.estimator, options=options)
    in_driver = settings.ray_address and not settings.runs_uri
    if in_driver:
        logger.warning(
            "segmenting in this process: to use the cluster, set GWM_RUNS_URI to storage that its nodes share"
        )
    with Progress(f"evaluate on {benchmark}", key="evaluate") as progress:
        found = evaluate_objects(
            benchmark,
            root,
            sequences,
            model,
            work,
            reference=reference,
            estimator=build_estimator(options.estimator, device=device),
            options=options,
            device=device,
            on_progress=lambda now: progress(*progress_position(now, time.monotonic() - began)),
            workers=None if in_driver else workers_for(job, settings),
        )
    if json_file:
        location(json_file).write_bytes(json.dumps(found.document(), indent=1).encode())
    page = location(report) / "index.html" if report else None
    if page:
        page.write_bytes(found.to_html().encode())
    return {
        "headline": found.headline,
        "coverage": found.coverage,
        "notes": list(found.notes),
        "sequences": with_nulls(found.summary.rows),
        "averages": with_nulls([found.summary.averages]),
        "json": json_file,
        "page": page.uri if page else None,
        "mlflow_run": None,
    }
