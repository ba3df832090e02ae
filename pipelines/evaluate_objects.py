"""The task of the flow ``evaluate-model`` for benchmarks that score each object: DAVIS2017, YouTube-VIS and MOT."""

from __future__ import annotations

import hashlib
import json
import logging
import time
from typing import Any

from prefect import task

from pipelines.masks import choose_predictor, progress_position
from pipelines.runtime import RETRY_TRANSIENT, Progress, load_settings
from tasks.compute import select_device
from tasks.evaluation import with_nulls
from tasks.evaluation.objects import evaluate_objects
from tasks.storage import location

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
    **flags: Any,
) -> dict[str, Any]:
    """Segment every sequence as ``gwm segment`` does, score each object, and write the requested files.

    ``folder`` holds the model; None uses the default pipeline. ``flags`` go to ``choose_predictor``.
    """
    settings, began = load_settings(), time.monotonic()
    loaded = choose_predictor(folder, **flags).load(select_device(settings))
    asked = (benchmark, root, sequences, loaded.model.weights_sha256, loaded.spec.identity)
    key = hashlib.sha256(repr(asked).encode()).hexdigest()[:20]
    work = (location(settings.runs_uri or settings.home_path) / "evaluations" / key).uri  # workers write masks here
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
            loaded,
            work,
            reference=reference,
            on_progress=lambda now: progress(*progress_position(now, time.monotonic() - began)),
            settings=None if in_driver else settings,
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
