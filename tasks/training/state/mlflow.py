"""Log a training run to MLflow without ever blocking the training.

Everything stays in the run's folder until MLflow has it: metrics in the checkpoints, images in ``unsent``, and the
model. So a run finishes even if MLflow is unreachable, and repeating the command uploads the rest.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from io import BytesIO
from typing import Any

import PIL.Image
from tenacity import Retrying, retry_if_exception_type, stop_after_delay, wait_fixed

from model.masks.shapes import Image
from tasks.base.errors import ConfigError, StorageError
from tasks.base.release import code_version
from tasks.registry.runs import MetricPoint, PendingPoints, TrackedRun, find_or_create_run, flatten, open_run
from tasks.registry.versions import RIVAL
from tasks.storage.location import Location
from tasks.training.state.job import TrainingJob
from tasks.training.state.run_folder import RunFolder

logger = logging.getLogger(__name__)

_UNREACHABLE = "training continues without MLflow; metrics and images will be sent later: %s"

_HEAD = "head"

RETRY_FOR_SECONDS = 60.0
"""How long a finished run keeps retrying MLflow."""

_RETRY_SECONDS = 5.0


class MlflowUploader:
    """Uploads metrics and images in a background thread. Whatever fails is retried with the next upload."""

    def __init__(self, job: TrainingJob, pending: PendingPoints) -> None:
        self._job = job
        self._pending = pending
        self._run: TrackedRun | None = None
        self._unreachable = job.mlflow_run_id is None  # in that case the driver has logged the warning already
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="mlflow")
        self._sending: Future[Sequence[MetricPoint]] | None = None

    @property
    def run_id(self) -> str | None:
        """The MLflow run, or None until MLflow has been reached."""
        return self._run.run_id if self._run else self._job.mlflow_run_id

    def deliver(self, last_step: int) -> None:
        """Start uploading everything up to ``last_step``, unless the previous upload is still in progress."""
        self.settle()
        if self._sending is None:
            self._sending = self._thread.submit(self._send, self._pending.up_to(last_step))

    def settle(self, seconds: float = 0.0) -> None:
        """Wait up to ``seconds`` for the upload in progress, and drop the metrics that it has delivered."""
        with suppress(TimeoutError):
            if self._sending is not None:
                self._pending.drop(self._sending.result(seconds))
                self._sending = None

    def _send(self, points: Sequence[MetricPoint]) -> Sequence[MetricPoint]:
        """Upload and return the delivered points: all of them, or none after a failure."""
        try:
            self._run = self._run or open_mlflow_run(self._job)
            send_pictures(self._job.folder, self._run)
            self._run.send(points)
        except Exception as error:  # no logging failure may end the training
            if not self._unreachable:
                logger.warning(_UNREACHABLE, error)
            self._unreachable = True
            return ()
        self._unreachable = False
        return points


def with_mlflow_run(job: TrainingJob) -> TrainingJob:
    """Return the job with the id of its MLflow run, or unchanged if MLflow is unreachable."""
    try:
        return replace(job, mlflow_run_id=open_mlflow_run(job).run_id)
    except StorageError as error:
        logger.warning(_UNREACHABLE, error)
        return job


def open_mlflow_run(job: TrainingJob) -> TrackedRun:
    """Return the job's MLflow run, creating it if needed. Raises StorageError if MLflow is unreachable."""
    host_id = job.run.host_id
    description = job.recorded.model_dump(mode="json")
    if job.mlflow_run_id is not None:
        run = open_run(job.settings, job.mlflow_run_id)
    elif host_id:
        run = find_or_create_run(job.settings, host_id, tags={}, params=flatten({RIVAL: description}))
    else:
        run = find_or_create_run(job.settings, job.training_id, tags=_tags(job), params=flatten(description))
    if host_id:
        run = run.part_of_run(RIVAL)
    if job.mlflow_run_id is None:
        if host_id:
            run.set_tags({**_tags(job), "gwm.training_id": job.training_id})
        run.log_json("experiment.json", description)
        run.log_datasets(job.run.datasets)
    return run.with_curves(_HEAD) if job.run.rival else run


def adopt_curves(run: TrackedRun, *, of_detector: bool) -> None:
    """Copy the curves of the model that a default training has chosen to ``train/``; idempotent.

    A head that was trained alone has its curves there already, and MLflow can not delete them.
    """
    if head := run.read_curves(f"{_HEAD}/train/"):
        points = run.read_curves(f"{RIVAL}/train/") if of_detector else head
        run.send([replace(point, key=point.key.partition("/")[2]) for point in points])


def store_picture(run: RunFolder, name: str, picture: Image) -> None:
    """Store an image for the next upload; a failure only logs a warning."""
    png = BytesIO()
    PIL.Image.fromarray(picture).save(png, "PNG")
    try:
        (_unsent(run) / name).write_bytes(png.getvalue())
    except StorageError as error:
        logger.warning("could not store the preview image %s: %s", name, error)


def send_pictures(run: RunFolder, record: TrackedRun) -> None:
    """Move the stored images to MLflow, the oldest first."""
    for file in _unsent(run).list():
        record.log_file(f"pictures/{file.name}", file.read_bytes())
        file.delete()


def retrying_mlflow() -> Retrying:
    """Return what repeats a call for ``RETRY_FOR_SECONDS`` while MLflow is unreachable, and then raises its error."""
    return Retrying(
        retry=retry_if_exception_type((StorageError, ConfigError)),
        stop=stop_after_delay(RETRY_FOR_SECONDS),
        wait=wait_fixed(min(_RETRY_SECONDS, RETRY_FOR_SECONDS)),
        reraise=True,
    )


def _unsent(run: RunFolder) -> Location:
    return run.root / "unsent"


def _tags(job: TrainingJob) -> dict[str, Any]:
    first, *joint = job.run.datasets
    return {
        "gwm.experiment": job.recorded.name,
        "gwm.fingerprint": job.recorded.fingerprint(),
        "gwm.dataset_uri": first.uri,
        "gwm.dataset_version": first.version,
        "gwm.dataset_content": first.content,
        "gwm.joint_datasets": "; ".join(map(str, joint)) or None,
        "gwm.initial_model": job.run.initial_model,
        "gwm.code_version": code_version(),
        "mlflow.note.content": f"{job.recorded.name} on {' and '.join(map(str, job.run.datasets))}",
    }
