"""MLflow runs: one per training, with every metric point logged exactly once.

A training may be killed and resumed any number of times; its run is found again by the tag ``gwm.training_id``.
Metric points are queued, stored with the next checkpoint, and only then sent. Points that may not have arrived are sent
again with the same timestamps, which MLflow deduplicates; points after the last checkpoint are recomputed.

Every request first checks that the server is reachable, because MLflow's own client would retry for four minutes.
MLflow is imported in functions, because that takes a second, and ``gwm --help`` does not need it.
"""

from __future__ import annotations

import errno
import hashlib
import json
import logging
import os
import socket
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

from tasks.base.credentials import conceal, map_strings
from tasks.base.errors import ConfigError, StorageError
from tasks.base.settings import Settings, bypass_proxy_for_loopback
from tasks.dataset.snapshot import DatasetPin
from tasks.registry.moved_home import follow_moved_home

TRAINING_ID_TAG = "gwm.training_id"

ARTIFACT_NAME = "model"
"""Artifact path of the pyfunc folder in a run: ``runs:/<id>/model``."""

# selects the view in MLflow's UI
_KIND_TAG = "mlflow.experimentKind"
_TRAINING_KIND = "custom_model_development"

_BATCH_LIMIT = 1000  # metrics in a request (MLflow REST API, log-batch)
_PARAMS_LIMIT = 100  # params in a request (the same page)
_CONNECT_SECONDS = 5.0
_DISK_FULL = ("database or disk is full", os.strerror(errno.ENOSPC))  # of SQLite, and of files
_NOISY_LOGGERS = ("alembic", "mlflow.store", "mlflow.tracking", "mlflow.models", "mlflow.pyfunc")

RunStatus = Literal["RUNNING", "FINISHED", "FAILED", "KILLED"]


@dataclass(frozen=True, kw_only=True)
class MetricPoint:
    """One value of a metric; ``timestamp_ms`` is part of its identity in MLflow."""

    key: str
    value: float
    step: int
    timestamp_ms: int


def _points_now(values: Mapping[str, float], step: int) -> list[MetricPoint]:
    now_ms = time.time_ns() // 1_000_000
    return [MetricPoint(key=key, value=value, step=step, timestamp_ms=now_ms) for key, value in values.items()]


class TrackedRun:
    """An MLflow run to write to, without MLflow's global state (active run, tracking URI)."""

    def __init__(self, client: Any, run_id: str, *, prefix: str = "", metric_prefix: str = "") -> None:
        self._client = client
        self.run_id = run_id
        self.prefix = prefix
        self._metric_prefix = metric_prefix

    def part_of_run(self, name: str) -> TrackedRun:
        """Return a handle for a further model of the run, whose metrics, files and tags get the prefix ``name/``."""
        return TrackedRun(self._client, self.run_id, prefix=f"{name}/", metric_prefix=f"{name}/")

    def with_curves(self, name: str) -> TrackedRun:
        """Return a handle whose metrics alone get the prefix ``name/``."""
        return TrackedRun(self._client, self.run_id, metric_prefix=f"{name}/")

    def read_curves(self, prefix: str) -> list[MetricPoint]:
        """Return all points of the metrics whose names start with ``prefix``."""
        with self._request("read metrics"):
            keys = [key for key in self._client.get_run(self.run_id).data.metrics if key.startswith(prefix)]
            found = [each for key in keys for each in self._client.get_metric_history(self.run_id, key)]
        return [MetricPoint(key=it.key, value=it.value, step=it.step, timestamp_ms=it.timestamp) for it in found]

    def send(self, points: Sequence[MetricPoint]) -> None:
        """Log metric points; sending a point again changes nothing. Raises StorageError."""
        from mlflow.entities import Metric

        rows = [Metric(self._metric_prefix + it.key, it.value, it.timestamp_ms, it.step) for it in points]
        with self._request("log metrics"):
            for start in range(0, len(rows), _BATCH_LIMIT):
                self._client.log_batch(self.run_id, metrics=rows[start : start + _BATCH_LIMIT])

    def log_metrics(self, values: Mapping[str, float], step: int = 0) -> None:
        """Log one point per value, with the current time."""
        self.send(_points_now(values, step))

    def log_datasets(self, datasets: Sequence[DatasetPin]) -> None:
        """Record dataset versions as the run's training inputs; idempotent."""
        from mlflow.entities import Dataset, DatasetInput, InputTag

        inputs = []
        for pin in datasets:
            kind = "delta_table"
            source = {"path": f"{pin.uri}/frames", "delta_table_version": pin.version}
            if pin.uri.startswith("scenes:"):  # rendered during training, not stored
                kind = "code"
                source = {"tags": {"scenes": pin.uri}}
            digest = f"v{pin.version}-{hashlib.sha256((pin.content or pin.uri).encode()).hexdigest()[:8]}"
            dataset = Dataset(pin.uri.rpartition("/")[2], digest, kind, json.dumps(source))
            inputs.append(DatasetInput(dataset, [InputTag("mlflow.data.context", "training")]))
        with self._request("log datasets"):
            self._client.log_inputs(self.run_id, inputs)

    def log_file(self, name: str, content: bytes) -> None:
        """Store a file as artifact ``name``, which includes a folder; replaces an earlier one."""
        with self._request(f"store {name}"), tempfile.TemporaryDirectory(prefix="gwm-artifact-") as folder:
            file = Path(folder) / Path(name).name
            file.write_bytes(content)
            self._client.log_artifact(self.run_id, str(file), str(Path(self.prefix + name).parent))

    def download(self, name: str, folder: Path) -> Path:
        """Copy artifact ``name`` into ``folder``, and return the copy. Some MLflow versions keep its subfolder."""
        with self._request(f"download {name}"):
            folder.mkdir(parents=True, exist_ok=True)
            return Path(self._client.download_artifacts(self.run_id, name, str(folder)))

    def log_json(self, name: str, value: Any) -> None:
        """Store a value as JSON artifact ``name``."""
        with self._request(f"store {name}"):
            self._client.log_text(self.run_id, json.dumps(value, indent=2), self.prefix + name)

    def log_folder(self, folder: Path, name: str) -> None:
        """Store a folder's files under artifact path ``name``."""
        with self._request(f"store {name}"):
            self._client.log_artifacts(self.run_id, str(folder), self.prefix + name)

    def delete_files(self, *names: str) -> None:
        """Delete the artifact files or folders with these names, if they exist."""
        from mlflow.store.artifact.artifact_repository_registry import get_artifact_repository

        with self._request("delete files of a run"):
            stored = [artifact.path for artifact in self._client.list_artifacts(self.run_id)]
            files = get_artifact_repository(
                self._client.get_run(self.run_id).info.artifact_uri, tracking_uri=self._client.tracking_uri
            )
            for name in set(names).intersection(stored):
                files.delete_artifacts(name)

    def read_json(self, name: str) -> Any | None:
        """Return what ``log_json`` stored as ``name``; None if there is no such artifact."""
        with self._request(f"read {name}"), tempfile.TemporaryDirectory(prefix="gwm-artifact-") as folder:
            if name not in [artifact.path for artifact in self._client.list_artifacts(self.run_id)]:
                return None
            return json.loads(Path(self._client.download_artifacts(self.run_id, name, folder)).read_bytes())

    def set_tags(self, tags: Mapping[str, object]) -> None:
        """Set tags, replacing earlier values; None is left out."""
        with self._request("set tags"):
            for key, value in tags.items():
                if value is not None:
                    self._client.set_tag(self.run_id, self.prefix + key, str(map_strings(value, conceal)))

    def tags(self) -> dict[str, str]:
        """Return the run's tags."""
        with self._request("read tags"):
            return dict(self._client.get_run(self.run_id).data.tags)

    def finished_at(self) -> datetime:
        """Return when the run ended, in UTC; for one that has not, when it started."""
        with self._request("read a run"):
            info = self._client.get_run(self.run_id).info
        return datetime.fromtimestamp((info.end_time or info.start_time) // 1000, UTC)

    def set_status(self, status: RunStatus) -> None:
        """Set the run's status; all but RUNNING end it."""
        with self._request("set the status"):
            if status == "RUNNING":
                self._client.update_run(self.run_id, status=status)
            else:
                self._client.set_terminated(self.run_id, status=status)

    @contextmanager
    def _request(self, action: str) -> Iterator[None]:
        """Fail fast if the server is unreachable, and convert MLflow's errors to StorageError."""
        require_reachable(self._client.tracking_uri)
        with mlflow_errors(action):
            yield


@dataclass(kw_only=True)
class PendingPoints:
    """Metric points that MLflow has not acknowledged yet."""

    points: list[MetricPoint] = field(default_factory=list)

    def add(self, step: int, values: Mapping[str, float]) -> None:
        """Queue one point per value, with the current time."""
        self.points += _points_now(values, step)

    def up_to(self, last_step: int) -> list[MetricPoint]:
        """Return the points up to ``last_step``, which are to be sent."""
        return [point for point in self.points if point.step <= last_step]

    def drop(self, sent: Sequence[MetricPoint]) -> None:
        """Remove points that MLflow has acknowledged."""
        arrived = set(sent)
        self.points = [point for point in self.points if point not in arrived]

    def to_json(self) -> list[list[Any]]:
        """Return the points as plain values, for the checkpoint."""
        return [[point.key, point.value, point.step, point.timestamp_ms] for point in self.points]

    @classmethod
    def from_json(cls, rows: Sequence[Sequence[Any]]) -> PendingPoints:
        """Restore what ``to_json`` returned."""
        return cls(points=[MetricPoint(key=k, value=v, step=s, timestamp_ms=t) for k, v, s, t in rows])


def open_run(settings: Settings, run_id: str) -> TrackedRun:
    """Return a handle on a run that exists."""
    return TrackedRun(mlflow_client(settings), run_id)


def find_run(settings: Settings, run_id: str) -> TrackedRun | None:
    """Return a handle on a run; None if this MLflow does not have it, such as for a model trained elsewhere.

    Raises StorageError when MLflow can not be reached.
    """
    from mlflow.exceptions import MlflowException

    client = mlflow_client(settings)
    with mlflow_errors(f"find run {run_id}"):
        try:
            client.get_run(run_id)
        except MlflowException as error:
            if error.error_code != "RESOURCE_DOES_NOT_EXIST":
                raise
            return None
    return TrackedRun(client, run_id)


def find_or_create_run(
    settings: Settings,
    identity: str,
    *,
    tags: Mapping[str, object],
    params: Mapping[str, object],
    identified_by: str = TRAINING_ID_TAG,
) -> TrackedRun:
    """Return the run whose tag ``identified_by`` is ``identity``, created or reopened, with these tags and parameters.

    Raises StorageError when MLflow can not be reached.
    """
    client = mlflow_client(settings)
    with mlflow_errors("find or create the run"):
        experiment_id = _experiment_id(client, settings)
        query = f"tags.`{identified_by}` = '{identity}'"
        found = client.search_runs([experiment_id], query, order_by=["attributes.start_time ASC"], max_results=1)
        run = found[0] if found else client.create_run(experiment_id, run_name=identity)
    tracked = TrackedRun(client, run.info.run_id)
    tracked.set_tags({identified_by: identity, **tags})
    if run.info.status != "RUNNING":  # a redundant update could arrive after the one that ends the run
        tracked.set_status("RUNNING")
    _log_params(client, tracked.run_id, params)
    return tracked


def find_runs(settings: Settings, tag: str, value: str, status: RunStatus) -> list[TrackedRun]:
    """Return the runs of the settings' experiment with this status whose ``tag`` has a value, newest first.

    ``%`` in the value is a wildcard.
    """
    client = mlflow_client(settings)
    with mlflow_errors("find runs"):
        experiment = client.get_experiment_by_name(settings.mlflow_experiment)
        if experiment is None:
            return []
        query = f"tags.`{tag}` {'LIKE' if '%' in value else '='} '{value}' and attributes.status = '{status}'"
        found = client.search_runs([experiment.experiment_id], query, order_by=["attributes.start_time DESC"])
    return [TrackedRun(client, run.info.run_id) for run in found]


def flatten(tree: Mapping[str, Any], prefix: str = "") -> dict[str, object]:
    """Return nested mappings as one level, keys joined by dots."""
    flat: dict[str, object] = {}
    for key, value in tree.items():
        if isinstance(value, Mapping):
            flat |= flatten(value, f"{prefix}{key}.")
        else:
            flat[f"{prefix}{key}"] = value
    return flat


def mlflow_client(settings: Settings) -> Any:
    """Return an MLflow client of the configured store; the embedded one is created on first use."""
    silence_mlflow()
    bypass_proxy_for_loopback()
    require_reachable(settings.tracking_uri)
    follow_moved_home(settings)
    import mlflow

    with mlflow_errors(f"reach MLflow at {settings.tracking_uri}"), _creating_alone(settings.tracking_uri):
        return mlflow.MlflowClient(tracking_uri=settings.tracking_uri, registry_uri=settings.tracking_uri)


@contextmanager
def _creating_alone(tracking_uri: str) -> Iterator[None]:
    """Lock an SQLite store while a client opens it. The first creates its tables, and a second at once would fail."""
    from filelock import FileLock  # imports asyncio

    with ExitStack() as held:
        if tracking_uri.startswith("sqlite:///"):
            with suppress(OSError):  # a store in a read-only folder exists already
                held.enter_context(FileLock(f"{urlsplit(tracking_uri).path[1:]}.lock"))
        yield


def require_reachable(tracking_uri: str) -> None:
    """Raise StorageError for an unreachable server or a missing folder, which MLflow would retry for minutes."""
    parts = urlsplit(conceal(tracking_uri))  # a password with a slash would be taken for the port
    if parts.scheme in ("http", "https") and parts.hostname:
        port = parts.port or (443 if parts.scheme == "https" else 80)
        try:
            socket.create_connection((parts.hostname, port), timeout=_CONNECT_SECONDS).close()
        except OSError as error:
            raise StorageError(
                f"no MLflow server at {parts.hostname}:{port} ({error}): start it with `gwm up`, or unset "
                "GWM_MLFLOW_TRACKING_URI to use the embedded store"
            ) from error
    if parts.scheme == "sqlite" and not Path(parts.path.removeprefix("/")).parent.is_dir():
        raise StorageError(f"{tracking_uri}: the folder does not exist; make it, or set GWM_MLFLOW_TRACKING_URI")


def silence_mlflow() -> None:
    """Show warnings and errors of MLflow and its database migrations, but not their progress messages."""
    import mlflow.utils.logging_utils  # noqa: F401 - importing it sets the levels that are overridden here

    for name in _NOISY_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    logging.getLogger("mlflow.store.db.utils").setLevel(logging.CRITICAL)  # logs a traceback of what it then raises
    logging.getLogger("mlflow.utils.environment").setLevel(logging.ERROR)  # warns where uv installs without pip
    os.environ.setdefault("MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR", "false")  # its bars would break ours


def _experiment_id(client: Any, settings: Settings) -> str:
    from mlflow.exceptions import MlflowException

    experiment = client.get_experiment_by_name(settings.mlflow_experiment)
    if experiment is None:
        try:
            tags = {_KIND_TAG: _TRAINING_KIND}
            return str(client.create_experiment(settings.mlflow_experiment, settings.artifact_root, tags))
        except MlflowException as error:  # another process was faster
            if error.error_code != "RESOURCE_ALREADY_EXISTS":
                raise
            experiment = client.get_experiment_by_name(settings.mlflow_experiment)
    if experiment.lifecycle_stage != "active":
        raise ConfigError(
            f"MLflow experiment {settings.mlflow_experiment!r} is deleted: restore it with `mlflow experiments "
            f"restore -x {experiment.experiment_id}`, or set GWM_MLFLOW_EXPERIMENT to another name"
        )
    if "inferred" in experiment.tags.get(_KIND_TAG, "inferred"):  # unset or guessed by the UI, not chosen by a user
        with suppress(MlflowException):  # a user may be allowed to add runs, but not to edit the experiment
            client.set_experiment_tag(experiment.experiment_id, _KIND_TAG, _TRAINING_KIND)
    return str(experiment.experiment_id)


def _log_params(client: Any, run_id: str, params: Mapping[str, object]) -> None:
    from mlflow.entities import Param

    rows = [Param(key, str(map_strings(value, conceal))) for key, value in params.items()]
    with mlflow_errors("log parameters"):
        for start in range(0, len(rows), _PARAMS_LIMIT):
            client.log_batch(run_id, params=rows[start : start + _PARAMS_LIMIT])


@contextmanager
def mlflow_errors(action: str) -> Iterator[None]:
    """Turn MLflow's errors inside the block into StorageError: "MLflow could not <action>: ..."."""
    from mlflow.exceptions import MlflowException

    try:
        yield
    except (MlflowException, OSError) as error:
        first_line = (str(error).splitlines() or [type(error).__name__])[0]
        if any(text in str(error) for text in _DISK_FULL):
            raise StorageError(f"MLflow could not {action}: the disk is full; free some space") from error
        raise StorageError(
            f"MLflow could not {action}: {first_line}; is GWM_MLFLOW_TRACKING_URI right, and the server up?"
        ) from error
