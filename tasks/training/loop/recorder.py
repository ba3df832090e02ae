"""Metrics, progress reports and preview images of a running training."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Mapping
from typing import Any

import torch

from model.masks.shapes import Image
from model.methods.base import Method
from tasks.experiment.config import ExperimentConfig
from tasks.registry.runs import PendingPoints
from tasks.training.data.loader import PairReader
from tasks.training.loop.roles import spread
from tasks.training.loop.step import SkipCounter, StepOutcome
from tasks.training.state.job import TrainingJob
from tasks.training.state.mlflow import MlflowUploader
from tasks.training.state.run_folder import TrainingProgress
from tasks.visualisation.pictures import contact_sheet, flow_picture, segments_picture

_NUM_PICTURED = 4
_PICTURE_HEIGHT = 128


class Recorder:
    """Averages the metrics over windows of ``log_every_steps`` steps. Only rank 0 reports them.

    Args:
        job: None on all workers but rank 0.
        state: what ``to_json`` returned for the checkpoint that is resumed, if any.
    """

    def __init__(
        self,
        *,
        experiment: ExperimentConfig,
        start_step: int,
        state: Mapping[str, Any] | None,
        job: TrainingJob | None,
        on_progress: Callable[[TrainingProgress], None] | None,
    ) -> None:
        state = state or {}
        self._every = experiment.recording.log_every_steps
        self._num_steps = experiment.optimisation.num_steps
        self._batch_size = experiment.optimisation.global_batch_size
        self._start_step = start_step
        self._on_progress = on_progress
        self._sums: dict[str, float] = dict(state.get("window_sums", {}))
        self._count: int = state.get("window_count", 0)
        self._latest: dict[str, float] = dict(state.get("latest", {}))
        self._pending = PendingPoints.from_json(state.get("outbox", []))
        self._uploader = MlflowUploader(job, self._pending) if job else None
        self._started = time.monotonic()
        self._seconds_before: float = state.get("seconds", 0.0)

    @property
    def seconds(self) -> float:
        """Training time up to this step, including earlier attempts."""
        return self._seconds_before + time.monotonic() - self._started

    def add(self, outcome: StepOutcome, skips: SkipCounter) -> None:
        """Add a step. At the end of a window, queue its means for MLflow and report progress."""
        if not outcome.skipped:
            self._count += 1
            parts = {f"train/{name}": value for name, value in outcome.parts.items()}
            values = {"train/loss": outcome.loss, **parts, "train/gradient_norm": outcome.gradient_norm}
            for key, value in values.items():
                self._sums[key] = self._sums.get(key, 0.0) + value
        done = outcome.step + 1
        if done % self._every == 0 or done == self._num_steps:
            self._close_window(done, outcome, skips)

    @property
    def run_id(self) -> str | None:
        """The MLflow run, or None until MLflow has been reached."""
        return self._uploader.run_id if self._uploader else None

    def deliver(self, last_step: int) -> None:
        """Start sending the metrics up to a stored checkpoint. Later ones would be logged twice after a restart."""
        if self._uploader is not None:
            self._uploader.deliver(last_step)

    def settle(self, seconds: float = 0.0) -> None:
        """Wait up to ``seconds`` for the upload in progress."""
        if self._uploader is not None:
            self._uploader.settle(seconds)

    def to_json(self) -> dict[str, Any]:
        """Return the state for the checkpoint, as plain values."""
        self.settle()
        return {
            "window_sums": self._sums,
            "window_count": self._count,
            "latest": self._latest,
            "outbox": self._pending.to_json(),
            "seconds": self.seconds,
        }

    def _close_window(self, done: int, outcome: StepOutcome, skips: SkipCounter) -> None:
        if self._count:
            self._latest = {key: value / self._count for key, value in self._sums.items()}
        self._sums = {}
        self._count = 0
        self._latest["train/skipped_steps"] = float(skips.total)
        if self._uploader is None:
            return
        pace = (done - self._start_step) / max(time.monotonic() - self._started, 1e-9)
        also = {
            "train/learning_rate": outcome.learning_rate,
            "train/batch_size": self._batch_size,
            "train/steps_per_second": pace,
        }
        self._pending.add(done, {**self._latest, **also})
        if self._on_progress is not None:
            self._on_progress(
                TrainingProgress(
                    step=done,
                    num_steps=self._num_steps,
                    loss=self._latest.get("train/loss", math.nan),
                    steps_per_second=pace,
                    eta_seconds=(self._num_steps - done) / pace,
                    worker_pid=os.getpid(),
                )
            )


def training_picture(method: Method, reader: PairReader) -> Image | None:
    """Draw the frame, optical flow and soft segments of a few fixed training frames.

    Clips without optical flow are drawn without it. Returns None if no clip is longer than its smallest frame gap.
    """
    gaps = [min(clip.gaps, key=abs, default=0) for clip in reader.clips]
    clips = [index for index, clip in enumerate(reader.clips) if clip.num_frames > abs(gaps[index])]
    method.eval()
    rows = [_row(method, reader, clips[place], gaps[clips[place]]) for place in spread(len(clips), _NUM_PICTURED)]
    method.train()
    return contact_sheet(rows, height=_PICTURE_HEIGHT) if rows else None


def _row(method: Method, reader: PairReader, clip: int, gap: int) -> list[Image]:
    frames = reader.clips[clip].flow_frames(gap)
    frame = frames[len(frames) // 2]
    pair = reader.read_pair(clip, frame, gap or 1, ("image", "flow") if gap else ("image",))
    device = next(method.parameters()).device
    with torch.no_grad():
        segmentation = method.segment(pair.image[None].float().to(device), pair.flow[None].to(device) if gap else None)
    probabilities = segmentation.probabilities[0].cpu().numpy()
    image: Image = pair.image.permute(1, 2, 0).contiguous().numpy()
    drawn_flow = [flow_picture(pair.flow.numpy())] if gap else []
    return [image, *drawn_flow, segments_picture(probabilities, frame=image)]
