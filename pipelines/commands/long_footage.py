"""Tells before ``gwm segment`` starts that it will take long, and how a detector does the same work sooner."""

from __future__ import annotations

import logging
import re
import shlex
from collections.abc import Sequence

from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import ConsoleProgress
from tasks.base.credentials import redact
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.runs.clip_run import ClipTask, SegmentOptions

logger = logging.getLogger(__name__)

_MIN_FRAMES = 10_000  # for fewer, the estimate would be a large part of the work
_MIN_SECONDS = 1800  # a shorter run may end before a detector is trained
_SAMPLE_FRAMES = 2000
_MAX_BUDGET = 200  # seconds per hour; from 240 on, a new dataset keeps more than its budget


def announce_long_run(
    inputs: Sequence[str],
    spec: PredictorSpec,
    options: SegmentOptions,
    progress: ConsoleProgress,
    clips: Sequence[ClipTask],
) -> None:
    """Time a sample of the clips if they have many frames, and print the estimate if it is long."""
    from pipelines.commands.cost import duration_text  # these import Ray, which a short video does not need
    from tasks.ingest.cost import read_headers
    from tasks.segmentation.runs.cost import estimate_masks

    footage = read_headers(clips, options.decode)
    num_frames = sum(each.num_frames or 0 for each in footage.values())
    if num_frames < _MIN_FRAMES:
        return
    progress(0, 100, f"timing a sample of the {num_frames} frames")
    cost = estimate_masks(clips, footage, spec, options, load_settings())
    if cost and (seconds := cost.worker_seconds.expected / cost.num_workers) >= _MIN_SECONDS:
        logger.warning(long_run_notice(inputs, clips[0].item.clip, num_frames, duration_text(seconds)))


def long_run_notice(inputs: Sequence[str], clip: str, num_frames: int, duration: str) -> str:
    """Return the estimate, and the commands that train a detector on a sample. The model is named after ``clip``."""
    name = re.sub(r"[^A-Za-z0-9]+", "-", clip).strip("-") or "sample"
    footage = shlex.join(map(redact, inputs))
    budget = min(_MAX_BUDGET, max(1, round(3600 * _SAMPLE_FRAMES / num_frames)))
    return (
        f"{num_frames} frames will take about {duration}. A detector can learn from a sample of them, without "
        "labels. It is several times as fast with a moving camera, but little or no faster with a static one. "
        "To use one, press Ctrl-C and run:\n"
        f"  gwm ingest {footage} --dataset {name}-sample --excerpt-budget {budget} --estimator dis\n"
        f"  gwm train --dataset {name}-sample --experiment detector --register {name}\n"
        f"  gwm segment {footage} --model models:/{name}@champion"
    )
