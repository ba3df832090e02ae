"""What a training run consists of once all choices are made, and the id that follows from it."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from tasks.base.errors import ConfigError
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import WindowSample
from tasks.experiment.config import ExperimentConfig
from tasks.training.data.sources import pin_dataset
from tasks.training.plans import TrainingPlan, plan_training


@dataclass(frozen=True, kw_only=True)
class TrainingRun:
    """The inputs of a training, a retraining or a refinement.

    Attributes:
        stages: each is trained from the model of the one before it.
        initial_model: reference of the model that the first stage starts from.
        training_id: of the first stage; None derives it from the other fields.
        sample: the windows of a training with a teacher; with None, every worker computes them.
        cpu_batch_size: if set, the global batch follows the workers' GPUs, and has this size without any.
        has_rival: a second model will share this training's MLflow run, so its curves say whose they are.
        host_id: the training whose MLflow run this one shares, as its second model.
        head_labels: the key of the pseudo-labels that the model of that training has made.
    """

    stages: tuple[ExperimentConfig, ...]
    datasets: tuple[DatasetPin, ...]
    initial_model: str | None = None
    training_id: str | None = None
    sample: WindowSample | None = None
    cpu_batch_size: int | None = None
    has_rival: bool = False
    host_id: str | None = None
    head_labels: str | None = None

    @cached_property
    def plan(self) -> TrainingPlan:
        """What the stages need around the training loop."""
        return plan_training(self.stages[-1], self.sample, self.head_labels)


def generated_id(experiment: ExperimentConfig, datasets: Sequence[DatasetPin], initial_model: str | None) -> str:
    """Return an id made of the experiment's name, the dataset's version and a digest of config and footage."""
    first, *joint = datasets
    others = "".join(f" {pin}" for pin in joint)
    contents = "".join(pin.content or "" for pin in datasets)
    what = f"{experiment.fingerprint()} {first.uri} {first.version} {initial_model}{others}{contents}"
    return f"{experiment.name}-v{first.version}-{hashlib.sha256(what.encode()).hexdigest()[:12]}"


def pin_datasets(datasets: Sequence[tuple[str, int | None]]) -> tuple[DatasetPin, ...]:
    """Fix the version of every dataset; raise ConfigError when one is named twice."""
    pins = tuple(pin_dataset(uri, version) for uri, version in datasets)
    uris = [pin.uri for pin in pins]
    twice = sorted({uri for uri in uris if uris.count(uri) > 1})
    if twice:
        raise ConfigError(f"dataset {', '.join(twice)} is named twice: expected each dataset once, in one version")
    return pins
