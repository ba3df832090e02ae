"""What MLflow is told of a training, which waits for no answer.

Until MLflow has it, all of it lies in the run's folder: curves in the checkpoints, pictures in ``unsent``, the model.
So a training ends well when MLflow never answers, and the same command, which finds it finished, sends the rest.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from io import BytesIO
from typing import Any, TypeVar

from PIL import Image

from tasks.errors import ConfigError, StorageError
from tasks.storage import Location
from tasks.tracking import (
    MetricPoint,
    PendingPoints,
    TrackedRun,
    code_version,
    find_or_create_run,
    flatten,
    open_run,
)
from tasks.training._job import TrainingJob
from tasks.training._run_folder import RunFolder
from tasks.visualisation.pictures import Picture

logger = logging.getLogger(__name__)

GOES_ON = "training goes on without MLflow, which gets curves and pictures later: %s"

PATIENCE_SECONDS = 60.0
"""How long a training that has ended waits for MLflow."""

_RETRY_SECONDS = 5.0

Result = TypeVar("Result")


class Courier:
    """Sends curves and pictures of a running training in a thread. What does not arrive goes with the next delivery."""

    def __init__(self, job: TrainingJob, pending: PendingPoints) -> None:
        self._job = job
        self._pending = pending
        self._run: TrackedRun | None = None
        self._is_away = job.mlflow_run_id is None  # and whoever started the training has said so
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="mlflow")
        self._sending: Future[Sequence[MetricPoint]] | None = None

    @property
    def run_id(self) -> str | None:
        """MLflow's run, None while MLflow has not answered yet."""
        return self._run.run_id if self._run else self._job.mlflow_run_id

    def deliver(self, last_step: int) -> None:
        """Begin to send what there is up to a step, unless the delivery before this one is still on its way."""
        self.settle()
        if self._sending is None:
            self._sending = self._thread.submit(self._send, self._pending.up_to(last_step))

    def settle(self, seconds: float = 0.0) -> None:
        """Forget the points that have arrived; wait so long for those on their way."""
        with suppress(TimeoutError):
            if self._sending is not None:
                self._pending.drop(self._sending.result(seconds))
                self._sending = None

    def _send(self, points: Sequence[MetricPoint]) -> Sequence[MetricPoint]:
        """Return the points that have arrived: all or none."""
        try:
            self._run = self._run or open_record(self._job)
            send_pictures(self._job.run, self._run)
            self._run.send(points)
        except Exception as error:  # whatever it is, it is no reason to end a training
            if not self._is_away:
                logger.warning(GOES_ON, error)
            self._is_away = True
            return ()
        self._is_away = False
        return points


def begin_record(job: TrainingJob) -> TrainingJob:
    """Return the job with its MLflow run, or without one where MLflow does not answer."""
    try:
        return replace(job, mlflow_run_id=open_record(job).run_id)
    except StorageError as error:
        logger.warning(GOES_ON, error)
        return job


def open_record(job: TrainingJob) -> TrackedRun:
    """Return the MLflow run of a training; where MLflow was away until now, it begins here. Raises StorageError."""
    if job.mlflow_run_id is not None:
        return open_run(job.settings, job.mlflow_run_id)
    description = job.recorded.model_dump(mode="json")
    run = find_or_create_run(job.settings, job.training_id, tags=_tags(job), params=flatten(description))
    run.log_json("experiment.json", description)
    run.log_datasets(job.datasets)
    return run


def keep_picture(run: RunFolder, name: str, picture: Picture) -> None:
    """Put a picture where the next delivery finds it; if that fails, training goes on without it."""
    png = BytesIO()
    Image.fromarray(picture).save(png, "PNG")
    try:
        (_unsent(run) / name).write_bytes(png.getvalue())
    except StorageError as error:
        logger.warning("no picture %s: %s", name, error)


def send_pictures(run: RunFolder, record: TrackedRun) -> None:
    """Move the pictures that wait to MLflow, the oldest first."""
    for file in _unsent(run).list():
        record.log_file(f"pictures/{file.name}", file.read_bytes())
        file.delete()


def patiently(run: RunFolder, tell: Callable[[], Result]) -> Result | str:
    """Tell MLflow how a training has ended. Where it does not answer for a minute, return a message that says so."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return tell()
        except (StorageError, ConfigError) as error:
            if time.monotonic() >= deadline:
                return (
                    f"the training is finished, but MLflow does not know all of it yet: {error}. Its model, curves and "
                    f"pictures are kept in {run.root.uri}; run the same command again to send them"
                )
        time.sleep(min(_RETRY_SECONDS, PATIENCE_SECONDS))


def _unsent(run: RunFolder) -> Location:
    return run.root / "unsent"


def _tags(job: TrainingJob) -> dict[str, Any]:
    first, *joint = job.datasets
    return {
        "gwm.experiment": job.recorded.name,
        "gwm.fingerprint": job.recorded.fingerprint(),
        "gwm.dataset_uri": first.uri,
        "gwm.dataset_version": first.version,
        "gwm.joint_datasets": "; ".join(map(str, joint)) or None,
        "gwm.initial_model": job.initial_model,
        "gwm.code_version": code_version(),
        "mlflow.note.content": f"{job.recorded.name} on {' and '.join(map(str, job.datasets))}",
    }
