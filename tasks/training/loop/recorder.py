"""What rank 0 puts out while it trains: metrics, progress reports, checkpoints and preview images."""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from typing import Any

import torch

from model.masks.shapes import Image
from model.methods.base import Method
from tasks.base.errors import StorageError, TrainingError
from tasks.base.text import plural
from tasks.experiment.config import ExperimentConfig
from tasks.registry.runs import PendingPoints
from tasks.training.data.loader import PairReader
from tasks.training.loop.roles import spread
from tasks.training.loop.step import SkipCounter, StepOutcome
from tasks.training.state.checkpoint import pack_checkpoint, write_checkpoint
from tasks.training.state.job import TrainingJob
from tasks.training.state.mlflow import MlflowUploader, store_picture
from tasks.training.state.preemption import StopRequest
from tasks.training.state.run_folder import ProgressCallback, TrainingProgress
from tasks.visualisation.pictures import contact_sheet, flow_picture, segments_picture

logger = logging.getLogger(__name__)

_NUM_PICTURED = 4
_PICTURE_HEIGHT = 128


LAST_DELIVERY_SECONDS = 60.0
"""How long the last step waits for an upload in progress, which may be creating the MLflow run: without the wait, the
driver could create a second one. The upload fails sooner if MLflow is unreachable; the driver sends what is left."""


class Recorder:
    """Averages the metrics over windows of ``log_every_steps`` steps, and reports them.

    ``state`` is what ``to_json`` returned for the checkpoint that is resumed.
    """

    def __init__(
        self,
        config: ExperimentConfig,
        job: TrainingJob,
        start_step: int,
        state: Mapping[str, Any],
        on_progress: ProgressCallback,
    ) -> None:
        self._config = config
        self._start_step = start_step
        self._on_progress = on_progress
        self._sums: dict[str, float] = dict(state.get("window_sums", {}))
        self._count: int = state.get("window_count", 0)
        self._latest: dict[str, float] = dict(state.get("latest", {}))
        self._pending = PendingPoints.from_json(state.get("outbox", []))
        self._started = time.monotonic()
        self._seconds_before: float = state.get("seconds", 0.0)
        self.uploader = MlflowUploader(job, self._pending)
        self.uploader.deliver(start_step)  # metrics that the previous attempt stored but may not have sent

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
        if done % self._config.recording.log_every_steps == 0 or done == self._config.optimisation.num_steps:
            self._close_window(done, outcome, skips)

    def to_json(self) -> dict[str, Any]:
        """Return the state for the checkpoint, as plain values."""
        self.uploader.settle()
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
        pace = (done - self._start_step) / max(time.monotonic() - self._started, 1e-9)
        also = {
            "train/learning_rate": outcome.learning_rate,
            "train/batch_size": self._config.optimisation.global_batch_size,
            "train/steps_per_second": pace,
        }
        self._pending.add(done, {**self._latest, **also})
        progress = TrainingProgress(
            step=done,
            num_steps=self._config.optimisation.num_steps,
            loss=self._latest.get("train/loss", math.nan),
            steps_per_second=pace,
            worker_pid=os.getpid(),
        )
        self._on_progress(progress)


@dataclass
class CheckpointWriter:
    """Writes checkpoints and preview images in a background thread while training continues.

    A checkpoint that can not be written (disk full, store unreachable) is skipped. The next one must succeed, so at
    most two checkpoint intervals of work are lost.
    """

    job: TrainingJob
    method: Method
    teacher: Method | None
    optimiser: torch.optim.Optimizer
    recorder: Recorder
    skips: SkipCounter
    draw: Callable[[], Image | None]
    _last_failed: bool = field(default=False, init=False)
    _writing: tuple[int, Future[None]] | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        self._stop = StopRequest(self.job.folder, self.job.attempt)
        self._writer = ThreadPoolExecutor(1, thread_name_prefix="checkpoint")

    def after_step(self, done: int) -> None:
        """Store the image and the checkpoint that are due after ``done`` updates, then send the metrics up to them.

        Raises TrainingError, after writing a checkpoint, if a stop was requested.
        """
        recording = self.job.experiment.recording
        last = done == self.job.experiment.optimisation.num_steps
        stop = self._stop.is_set()
        if done % recording.pictures_every_steps == 0 or last:
            picture = self.draw()
            if picture is not None:
                self._writer.submit(store_picture, self.job.folder, f"step-{done:06d}.png", picture)
        if done % recording.checkpoint_every_steps == 0 or last or stop:
            self._finish_writing()
            self._writing = done, self._writer.submit(self._write, done, self._pack(done))
        if last or stop:
            self._finish_writing(required=True)
            self.recorder.uploader.settle(LAST_DELIVERY_SECONDS)
        elif self._writing and self._writing[1].done():
            self._finish_writing()
        if stop:
            raise TrainingError(f"stopped on request after {plural(done, 'step')}; run the same command to continue")

    def _finish_writing(self, *, required: bool = False) -> None:
        """Wait for the checkpoint being written. A failure is raised if ``required`` or if the last one failed too."""
        if self._writing is None:
            return
        step, writing = self._writing
        self._writing = None
        try:
            writing.result()
        except StorageError as error:
            if self._last_failed or required:
                raise
            logger.warning("training continues without the checkpoint after %d steps: %s", step, error)
            self._last_failed = True
        else:
            self._last_failed = False
            self.recorder.uploader.deliver(step)  # later metrics would be logged twice after a restart

    def _pack(self, done: int) -> dict[str, bytes]:
        logged = replace(self.job, mlflow_run_id=self.recorder.uploader.run_id)
        return pack_checkpoint(
            step=done,
            method=self.method,
            optimiser=self.optimiser,
            state={**self.recorder.to_json(), "skips": vars(self.skips)},
            experiment=self.job.recorded,
            provenance=logged.provenance(done, self.recorder.seconds),
            teacher=self.teacher,
        )

    def _write(self, done: int, files: dict[str, bytes]) -> None:
        self.job.folder.require_owner(self.job.attempt)
        num_kept = self.job.experiment.recording.num_checkpoints_kept
        write_checkpoint(self.job.folder.checkpoints, done, files, num_kept=num_kept)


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
