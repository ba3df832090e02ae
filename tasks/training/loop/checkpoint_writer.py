"""Rank 0's output during training: checkpoints, preview images, and metrics for MLflow."""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field, replace

import torch

from model.masks.shapes import Image
from model.methods.base import Method
from tasks.base.errors import StorageError, TrainingError
from tasks.base.text import plural
from tasks.training.loop.recorder import Recorder
from tasks.training.loop.step import SkipCounter
from tasks.training.state.checkpoint import pack_checkpoint, write_checkpoint
from tasks.training.state.job import TrainingJob
from tasks.training.state.mlflow import store_picture
from tasks.training.state.preemption import StopRequest

logger = logging.getLogger(__name__)

LAST_DELIVERY_SECONDS = 60.0
"""How long the last step waits for an upload in progress, which may be creating the MLflow run: without the wait, the
driver could create a second one. The upload fails sooner if MLflow is unreachable; the driver sends what is left."""


@dataclass(kw_only=True)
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
        self._stop = StopRequest(self.job.run, self.job.attempt)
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
                self._writer.submit(store_picture, self.job.run, f"step-{done:06d}.png", picture)
        if done % recording.checkpoint_every_steps == 0 or last or stop:
            self._finish_writing()
            self._writing = done, self._writer.submit(self._write, done, self._pack(done))
        if last or stop:
            self._finish_writing(required=True)
            self.recorder.settle(LAST_DELIVERY_SECONDS)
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
            self.recorder.deliver(step)

    def _pack(self, done: int) -> dict[str, bytes]:
        return pack_checkpoint(
            step=done,
            method=self.method,
            optimiser=self.optimiser,
            state={**self.recorder.to_json(), "skips": vars(self.skips)},
            experiment=self.job.recorded,
            provenance=replace(self.job, mlflow_run_id=self.recorder.run_id).provenance(done, self.recorder.seconds),
            teacher=self.teacher,
        )

    def _write(self, done: int, files: dict[str, bytes]) -> None:
        self.job.run.require_owner(self.job.attempt)
        num_kept = self.job.experiment.recording.num_checkpoints_kept
        write_checkpoint(self.job.run.checkpoints, done, files, num_kept=num_kept)
