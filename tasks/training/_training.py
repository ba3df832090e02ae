"""The identity of a training run, as stored in ``training.json``: everything that determines its outcome."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, TypeVar

from tasks.dataset import DatasetPin
from tasks.experiment import ExperimentConfig
from tasks.registry import flatten
from tasks.storage import location

Record = TypeVar("Record")

_AUTO = "auto"


@dataclass(frozen=True, kw_only=True)
class Training:
    """An experiment, pinned dataset versions, and the reference of the model to fine-tune, if any."""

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
            **({"joint_datasets": [asdict(pin) for pin in joint]} if joint else {}),
        }

    @classmethod
    def of_record(cls, record: Mapping[str, Any]) -> Training:
        """Read a record of this release or an earlier one; missing settings get their defaults."""
        pins = [(record["dataset_uri"], record["dataset_version"])]
        pins += [(pin["uri"], pin["version"]) for pin in record.get("joint_datasets", ())]
        return cls(
            experiment=ExperimentConfig.model_validate(record["experiment"]),
            datasets=tuple(DatasetPin(uri=_absolute(uri), version=version) for uri, version in pins),
            initial_model=record["initial_model"],
        )

    def differences(self, other: Training) -> list[str]:
        """Describe each setting that differs. ``auto`` on either side matches any value."""
        before, now = flatten(self.record()), flatten(other.record())
        return [
            f"{key} was {before.get(key)!r}, now {now.get(key)!r}"
            for key in sorted({*before, *now})
            if before.get(key) != now.get(key) and _AUTO not in (before.get(key), now.get(key))
        ]


def _absolute(uri: str) -> str:
    """The first release recorded paths as they were given, relative to where its command was called."""
    return uri if ":" in uri else location(uri).uri


def known_fields(kind: type[Record], record: Mapping[str, Any]) -> Record:
    """Build a dataclass from a record, ignoring fields that only another release knows."""
    names = {field.name for field in fields(kind)}  # type: ignore[arg-type]  # it is a dataclass
    return kind(**{name: value for name, value in record.items() if name in names})
