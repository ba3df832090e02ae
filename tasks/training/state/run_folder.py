"""The folder of a training run. It holds all state needed to resume, and carries messages between driver and workers.

::

    <runs>/<training id>/
        training.json        the config and the data; fixed for a training id, also across releases
        owner.json           the attempt that may write; an earlier attempt stops when it finds another id here
        progress.json        the latest progress report
        failure.json         the error that ended an attempt
        checkpoints/         see checkpoint.py
        unsent/              preview images not yet uploaded to MLflow
        model/               the finished model
        result.json          the result; written last, so it marks the run as complete
"""

from __future__ import annotations

import hashlib
import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, fields
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from filelock import FileLock, Timeout
from pydantic import ValidationError

from tasks.base import errors
from tasks.base.errors import ConfigError, DatasetError, FootageError, GwmError, TrainingError
from tasks.base.release import VERSION, stamped, unstamped
from tasks.base.settings import Settings
from tasks.dataset.catalog import earlier_state, open_dataset
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.experiment.presets import Override
from tasks.experiment.upgrade import upgraded
from tasks.registry.runs import flatten
from tasks.storage.location import Location, location

logger = logging.getLogger(__name__)

SECOND_STAGE = "-refined-"
"""Separator in a refinement stage's id, between the first stage's id and a digest of the settings."""

_GENERATED_ID = re.compile(r"(.*-)[0-9a-f]{12}")

Record = TypeVar("Record")

_AUTO = "auto"


class TakenOverError(TrainingError):
    """Another process continues the same training."""


@dataclass(frozen=True, kw_only=True)
class Training:
    """The identity of a run, as stored in ``training.json``: everything that determines its outcome.

    That is an experiment, pinned dataset versions, and the reference of the model to fine-tune, if any.
    """

    experiment: ExperimentConfig
    datasets: tuple[DatasetPin, ...]
    initial_model: str | None = None

    def record(self) -> dict[str, Any]:
        """Return the content of ``training.json``."""
        first, *joint = self.datasets
        return {
            "experiment": self.experiment.model_dump(mode="json"),
            "dataset_uri": first.uri,
            "dataset_version": first.version,
            "initial_model": self.initial_model,
            "dataset_contents": {str(number): pin.content or _AUTO for number, pin in enumerate(self.datasets)},
            **({"joint_datasets": [{"uri": pin.uri, "version": pin.version} for pin in joint]} if joint else {}),
        }

    @classmethod
    def of_record(cls, record: Mapping[str, Any]) -> Training:
        """Read a record of this release or an earlier one; missing settings get their defaults."""
        pins = [(record["dataset_uri"], record["dataset_version"])]
        pins += [(pin["uri"], pin["version"]) for pin in record.get("joint_datasets", ())]
        contents = {int(key): value for key, value in record.get("dataset_contents", {}).items() if value != _AUTO}
        return cls(
            experiment=ExperimentConfig.model_validate(upgraded(record["experiment"])),
            datasets=tuple(
                DatasetPin(uri=_absolute(uri), version=version, content=contents.get(number))
                for number, (uri, version) in enumerate(pins)
            ),
            initial_model=record["initial_model"],
        )

    def differences(self, other: Training) -> list[str]:
        """Describe each of the ``changes``."""
        return [f"{key} was {before!r}, now {now!r}" for key, (before, now) in self.changes(other).items()]

    def changes(self, other: Training) -> dict[str, tuple[Any, Any]]:
        """Return both values of each setting that differs. ``auto`` on either side matches any value."""
        before = flatten(self.record())
        now = flatten(other.record())
        values = {key: (before.get(key), now.get(key)) for key in sorted({*before, *now})}
        return {key: both for key, both in values.items() if both[0] != both[1] and _AUTO not in both}


def _absolute(uri: str) -> str:
    """The first release recorded paths as they were given, relative to where its command was called."""
    return uri if ":" in uri else location(uri).uri


def known_fields(kind: type[Record], record: Mapping[str, Any]) -> Record:
    """Build a dataclass from a record, ignoring fields that only another release knows."""
    names = {field.name for field in fields(kind)}  # type: ignore[arg-type]  # it is a dataclass
    return kind(**{name: value for name, value in record.items() if name in names})


@dataclass(frozen=True, kw_only=True)
class TrainingProgress:
    """A progress report. ``steps_per_second`` is the speed of this attempt; ``worker_pid`` is that of rank 0."""

    step: int
    num_steps: int
    loss: float
    steps_per_second: float
    worker_pid: int = 0

    @property
    def eta_seconds(self) -> float:
        """The time that the remaining steps take."""
        return (self.num_steps - self.step) / self.steps_per_second


ProgressCallback = Callable[[TrainingProgress], None]


@dataclass(frozen=True, kw_only=True)
class RunFolder:
    """Paths and JSON records of one run."""

    root: Location

    @property
    def checkpoints(self) -> Location:
        """Folder of the checkpoints."""
        return self.root / "checkpoints"

    @property
    def model(self) -> Location:
        """Folder of the finished model."""
        return self.root / "model"

    def read(self, name: str, *, known: int = 1) -> dict[str, Any] | None:
        """Return the content of ``<name>.json``, if any. Raises NewerReleaseError for a format above ``known``."""
        file = self.root / f"{name}.json"
        if not file.exists():
            return None
        with suppress(json.JSONDecodeError, UnicodeDecodeError, RecursionError):
            if isinstance(content := json.loads(file.read_bytes()), dict):
                return unstamped(content, file.uri, known=known)
        if name == "training":
            raise TrainingError(
                f"{file.uri} is damaged: expected a JSON object; delete the folder {self.root.uri} to train anew"
            )
        return None  # the other records are written again

    def write(self, name: str, content: dict[str, Any]) -> None:
        """Write ``<name>.json`` atomically."""
        (self.root / f"{name}.json").write_bytes(json.dumps(stamped(content), indent=2).encode())

    def agree(self, training: Training) -> Training:
        """Record ``training`` for a new run, and return the record; a started run keeps its own.

        Raises ConfigError if the run was started with other settings.
        """
        begun = self.begun()
        if begun is None:
            self.write("training", training.record())
            return training
        if changed := begun.differences(training):
            raise ConfigError(
                f"training {self.root.name!r} was started with other settings: {'; '.join(changed[:5])}. "
                "Give another training id, or the same settings to continue it"
            )
        return begun

    def begun(self) -> Training | None:
        """Return the run's recorded config and data, or None before the first attempt."""
        record = self.read("training")
        is_refinement = record and record.get("experiment", {}).get("refinement", {}).get("enabled")
        # The runs may have been moved since the earlier stage was recorded.
        if record and is_refinement and SECOND_STAGE in self.root.name and record["initial_model"]:
            earlier_stage = location(record["initial_model"]).parent.name
            record["initial_model"] = RunFolder(root=self.root.parent / earlier_stage).model.uri
        try:
            return Training.of_record(record) if record else None
        except ValidationError as error:
            raise ConfigError(
                f"training {self.root.name!r} was started by another release, with settings that gwm {VERSION} does "
                f"not know: {error}"
            ) from error

    def has_same_footage(self, begun: Training) -> bool:
        """Return whether the datasets of the run's record still hold what it was started on."""
        recorded = (self.root / "training.json").modified()
        stored = [pin for pin in begun.datasets if not pin.uri.startswith("scenes:")]
        try:
            return all(earlier_state(open_dataset(pin.uri, pin.version), pin, recorded) for pin in stored)
        except DatasetError:
            return False

    def claim(self, attempt: str) -> None:
        """Make ``attempt`` the only one that may write from now on."""
        self.write("owner", {"attempt": attempt})

    def require_owner(self, attempt: str) -> None:
        """Raise TakenOverError when another attempt has taken over, so that two never write at once."""
        if (self.read("owner") or {}).get("attempt") != attempt:
            raise TakenOverError(
                f"training {self.root.name!r} was taken over by another process, which continues it on the same "
                "footage and with the same settings: this one stops"
            )

    def record_failure(self, attempt: str, error: GwmError) -> None:
        """Record the error that ends this attempt, for the driver to raise."""
        self.write("failure", {"attempt": attempt, "error": type(error).__name__, "message": str(error)})

    def failure_of(self, attempt: str) -> GwmError | None:
        """Return the error that ended this attempt, None when there is none."""
        failure = self.read("failure")
        if failure is None or failure["attempt"] != attempt:
            return None
        if failure["error"] == TakenOverError.__name__:
            return TakenOverError(failure["message"])
        kind = getattr(errors, failure["error"], TrainingError)
        return TrainingError(failure["message"]) if kind is FootageError else kind(failure["message"])


def find_run_folder(runs_root: str, name: str, training: Training) -> RunFolder:
    """Return the folder of a training by its id.

    A generated id ends with a digest of all settings, which changes when a release adds or removes a setting. So a run
    that another release started is found by comparing its record instead.
    """
    run = RunFolder(root=location(runs_root) / name)
    generated = _GENERATED_ID.fullmatch(name)
    if generated is None or run.begun() is not None:
        return run
    for folder in location(runs_root).list_folders():
        other = _GENERATED_ID.fullmatch(folder.name)
        if other is not None and other[1] == generated[1]:
            with suppress(GwmError):  # a damaged record must not block other runs
                candidate = RunFolder(root=folder)
                begun = candidate.begun()
                if begun is not None and not begun.differences(training) and candidate.has_same_footage(begun):
                    return candidate
    return run


def config_as_started(
    training_id: str, preset: ExperimentConfig, overrides: Sequence[str | Override], runs_root: str
) -> ExperimentConfig:
    """Return the config that the run with this id was started with, plus ``overrides``.

    This lets a run resume after its preset has changed. Returns ``preset`` if no run of that preset has this id.
    """
    first_id = training_id.partition(SECOND_STAGE)[0]
    begun = RunFolder(root=location(runs_root) / first_id).begun()
    if begun is None or begun.experiment.name != preset.name:
        return preset
    refinement = preset.model_dump(mode="json")["refinement"]  # not part of the first stage's record
    return resolve_experiment({**begun.experiment.model_dump(mode="json"), "refinement": refinement}, overrides)


@contextmanager
def one_at_a_time(key: str, what: str, settings: Settings) -> Iterator[bool]:
    """Wait until no other process of the home folder is in a block with this key, and yield whether there was one.

    ``what`` names the work for the user, such as "retraining of cats". A killed process releases the lock at once.
    """
    lock = FileLock(settings.home_path / "locks" / hashlib.sha256(key.encode()).hexdigest()[:16])
    has_waited = False
    try:
        held = lock.acquire(blocking=False)
    except Timeout:
        logger.warning("waiting for another %s to end", what)
        held = lock.acquire()
        has_waited = True
    with held:
        yield has_waited


def discard_training(model_uri: str) -> None:
    """Delete the folders of all stages of a run, given the URI of its model. MLflow keeps its copy of the model."""
    folder = location(model_uri).parent
    first = folder.name.partition(SECOND_STAGE)[0]
    for stage in folder.parent.list_folders():
        if stage.name.partition(SECOND_STAGE)[0] == first:
            stage.delete()


def discard_idle_trainings(runs_root: str, prefix: str, idle: timedelta) -> None:
    """Delete the folders of runs whose id starts with ``prefix`` and that have not been written to for ``idle``."""
    for folder in location(runs_root).list_folders():
        written = [file.modified() for file in folder.list()] if folder.name.startswith(prefix) else []
        if written and datetime.now(UTC) - max(written) > idle:
            folder.delete()
