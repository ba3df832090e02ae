"""Segments footage with a progress display, for both ``gwm segment`` and the flow ``segment-footage``.

This module does not import Prefect, whose server takes longer to start than a short video takes to segment.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import cache
from typing import Any

from pipelines.runtime import ConsoleProgress, load_settings
from tasks.compute import select_device
from tasks.errors import ConfigError
from tasks.object_options import ObjectOptions
from tasks.registry import find_version
from tasks.segmentation import SegmentJob, SegmentOptions, SegmentProgress, segment, segment_options, workers_for
from tasks.storage import location
from tasks.training.adaptation import AdaptationOptions

_DOWNLOAD = "Downloading DINOv2 ViT-S/14 (88 MB, first run only)"
_BOTH_DOWNLOADS = "Downloading DINOv2 and SAM 2 (88 and 156 MB, first run only)"


def choose_options(
    folder: str | None,
    *,
    reference: str | None = None,
    quick: bool,
    adapt_steps: int,
    formats: Sequence[str] | None,
    crf: str | None,
    resting: bool = False,
    sam2: bool = False,
    objects: ObjectOptions | None = None,
    chosen: Sequence[int] | None = None,
) -> SegmentOptions:
    """Build the segmentation options, downloading DINOv2 if it is needed. Raises ConfigError for conflicting options.

    ``folder`` is that of a trained model, or None for the default pipeline. ``reference`` is the model's name in the
    provenance of the masks, by default its folder. The other arguments are those of ``gwm segment``.
    """
    if adapt_steps and folder is None:
        raise ConfigError(f"adapt_steps={adapt_steps} without a model: name the model to fine-tune, or leave it at 0")
    if crf and folder is None:
        raise ConfigError(f"crf={crf} without a model: the default pipeline always refines its masks, so leave it out")
    with ExitStack() as shown:
        bar = _download_bar(shown, _BOTH_DOWNLOADS if sam2 else _DOWNLOAD)
        options = segment_options(folder, quick=quick, resting=resting, crf=crf, sam2=sam2, on_bytes=bar)
    return replace(
        options,
        formats=tuple(formats or ()),
        objects=objects,
        chosen=tuple(chosen or ()),
        model_reference=reference,
    )


def _download_bar(shown: ExitStack, title: str) -> Callable[[int, int | None], None]:
    """Return a progress callback that opens a progress bar only if a download actually starts."""

    @cache
    def bar() -> ConsoleProgress:
        return shown.enter_context(ConsoleProgress(title))

    return lambda done, total: bar()(done, total or done, f"{done / 1e6:.0f} MB")


def resolve_alias(model: str) -> str:
    """Resolve an alias such as ``@champion`` to its current version, so that provenance records a fixed reference."""
    return find_version(model, load_settings()).reference if model.startswith("models:/") else model


def build_job(
    folder: str | None,
    out: str,
    options: SegmentOptions,
    *,
    adapt_steps: int = 0,
    estimator: str | None = "auto",
    weights: str | None = None,
    learning_rate: float | None = None,
) -> SegmentJob:
    """Build the job that is run on each clip.

    Args:
        folder: of a trained model, or None for the default pipeline.
        out: folder or URI for the results.
        options: from ``choose_options``.
        adapt_steps: steps of test-time adaptation on each clip; 0 turns it off.
        estimator: optical flow estimator; ``auto`` uses the one in ``options``.
        weights: custom weights of the estimator.
        learning_rate: of the adaptation; by default the final learning rate of the model's training.
    """
    return SegmentJob(
        folder=folder,
        out=out,
        estimator=options.estimator if estimator == "auto" else estimator,
        weights=weights,
        options=options,
        adaptation=AdaptationOptions(num_steps=adapt_steps, learning_rate=learning_rate) if adapt_steps else None,
    )


def write_masks(inputs: Sequence[str], job: SegmentJob, progress: ConsoleProgress) -> dict[str, Any]:
    """Segment all inputs, and return a summary with a row for each clip and each rejected input.

    ``page`` is the overview page, ``ignored_files`` counts files that are not footage, and ``hint`` suggests naming
    the folder if the inputs look like the frames of one video.
    """
    settings, began = load_settings(), time.monotonic()
    device = select_device(settings)
    with progress:
        model, flow = job.load(device)
        result = segment(
            list(inputs),
            model,
            job.out,
            estimator=flow,
            options=job.options,
            device=device,
            adaptation=job.adaptation,
            on_progress=lambda now: progress(*progress_position(now, time.monotonic() - began)),
            workers=workers_for(job, settings),
        )
    out = location(job.out)
    finished = (
        {
            "clip": clip.name,
            "frames": clip.num_frames,
            "status": clip.doubt or clip.adapted or "done",
            "result": (out / clip.name).uri,
        }
        for clip in result.clips
    )
    rejected = (
        {"clip": item.source, "frames": None, "status": f"rejected: {item.reason}", "result": item.detail}
        for item in result.rejections
    )
    return {
        "clips": [*finished, *rejected],
        "page": result.page,
        "num_rejected": len(result.rejections),
        "ignored_files": dict(result.ignored_files),
        "hint": result.hint,
    }


def progress_position(now: SegmentProgress, seconds: float = 0.0) -> tuple[int, int, str]:
    """Return the arguments of a progress bar (done, total, description) after ``seconds`` of work."""
    if now.stage == "done":
        if not (num_new := now.clip_number - now.num_earlier):
            return now.clip_number, now.num_clips, f"clips were already done, {now.clip}"
        left = timedelta(seconds=round(seconds / num_new * (now.num_clips - now.clip_number)))
        pace = f"{now.frames_done / max(seconds, 1):.1f} frames/s, {left} left"
        return now.clip_number, now.num_clips, f"clips, {pace}, {now.clip}"
    done = (now.clip_number + (now.share or 0.0)) / now.num_clips
    frame = "" if now.stage == "fitting" else f", frame {now.frames_done}"
    picture = f", preview at {now.preview}" if now.preview and now.stage != "writing" else ""
    return int(100 * done), 100, f"{now.clip}: {now.stage}{frame}{picture}"
