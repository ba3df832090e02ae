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

from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import ConsoleProgress
from tasks.base.errors import ConfigError
from tasks.compute.allocation import select_device
from tasks.prediction.spec import PredictorSpec
from tasks.registry.versions import find_version
from tasks.segmentation.runs.clip_run import ClipTask, SegmentOptions, SegmentProgress
from tasks.segmentation.runs.segment import segment
from tasks.storage.location import location
from tasks.training.adaptation import AdaptationOptions

_DOWNLOAD = "Downloading DINOv2 ViT-S/14 (88 MB, first run only)"
_BOTH_DOWNLOADS = "Downloading DINOv2 and SAM 2 (88 and 156 MB, first run only)"


def choose_predictor(
    folder: str | None,
    reference: str | None = None,
    *,
    adapt_steps: int = 0,
    learning_rate: float | None = None,
    **flags: Any,
) -> PredictorSpec:
    """Call ``PredictorSpec.choose`` with a progress bar for its downloads. Raises ConfigError for conflicting options.

    ``adapt_steps`` above 0 turns on test-time adaptation, by default at the model's final learning rate.
    """
    if adapt_steps and folder is None:
        raise ConfigError(f"adapt_steps={adapt_steps} without a model: name the model to fine-tune, or leave it at 0")
    if (crf := flags.get("crf")) and folder is None:
        raise ConfigError(f"crf={crf} without a model: the default pipeline always refines its masks, so leave it out")
    with ExitStack() as shown:
        bar = _download_bar(shown, _BOTH_DOWNLOADS if flags.get("sam2") else _DOWNLOAD)
        spec = PredictorSpec.choose(folder, reference, on_bytes=bar, **flags)
    adaptation = AdaptationOptions(num_steps=adapt_steps, learning_rate=learning_rate) if adapt_steps else None
    return replace(spec, adaptation=adaptation)


def _download_bar(shown: ExitStack, title: str) -> Callable[[int, int | None], None]:
    """Return a progress callback that opens a progress bar only if a download actually starts."""

    @cache
    def bar() -> ConsoleProgress:
        return shown.enter_context(ConsoleProgress(title))

    return lambda done, total: bar()(done, total or done, f"{done / 1e6:.0f} MB")


def resolve_alias(model: str) -> str:
    """Resolve an alias such as ``@champion`` to its current version, so that provenance records a fixed reference."""
    return find_version(model, load_settings()).reference if model.startswith("models:/") else model


def write_masks(
    inputs: Sequence[str],
    spec: PredictorSpec,
    out: str,
    progress: ConsoleProgress,
    options: SegmentOptions | None = None,
    on_long_videos: Callable[[Sequence[ClipTask]], None] | None = None,
) -> dict[str, Any]:
    """Segment all inputs, and return a summary with a row for each clip and each rejected input.

    ``page`` is the overview page, ``ignored_files`` counts files that are not footage, and ``hint`` suggests naming
    the folder if the inputs look like the frames of one video.
    """
    settings = load_settings()
    began = time.monotonic()
    with progress:
        result = segment(
            list(inputs),
            spec.load(select_device(settings)),
            out,
            options,
            on_progress=lambda now: progress(*progress_position(now, time.monotonic() - began)),
            settings=settings,
            on_long_videos=on_long_videos,
        )
    place = location(out)
    finished = (
        {
            "clip": clip.name,
            "frames": clip.num_frames,
            "status": clip.doubt or clip.adapted or "done",
            "result": (place / clip.name).uri,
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
