"""The two descriptions of a training: the run that a request resolves to, and the job that its workers receive."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from tasks.base.errors import ConfigError, TrainingError
from tasks.base.release import code_version
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import WindowSample
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import ModelFiles, Provenance, read_model_files
from tasks.registry.registry import resolve_model
from tasks.training.data.sources import pin_dataset
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.checkpoint import Checkpoint, latest_checkpoint
from tasks.training.state.run_folder import RunFolder

BATCH_PER_GPU = 24
MAX_BATCH = 192


@dataclass(frozen=True, kw_only=True)
class TrainingRun:
    """A training, a retraining or a refinement once all choices are made.

    Attributes:
        stages: each is trained from the model of the one before it.
        initial_model: reference of the model that the first stage starts from.
        training_id: of the first stage; None derives it from the other fields.
        sample: the windows of a training with a teacher; with None, every worker computes them.
        cpu_batch_size: if set, the global batch follows the workers' GPUs, and has this size without any.
        rival: the detector that a default training trains after its head, on the same sample and in its MLflow run.
        host_id: the training whose rival this one is.
        head_labels: the key of the pseudo-labels that the model of that training has made.
        register_as: name in MLflow's registry. With a rival, only the better model gets it.
        workers: replaces ``GWM_TRAIN_WORKERS``.
        is_retraining: only a retraining challenges a trained champion.
        wants_best_masks: whether the user expects no worse masks than without a model.
    """

    stages: tuple[ExperimentConfig, ...]
    datasets: tuple[DatasetPin, ...]
    initial_model: str | None = None
    training_id: str | None = None
    sample: WindowSample | None = None
    cpu_batch_size: int | None = None
    rival: TrainingRun | None = None
    host_id: str | None = None
    head_labels: str | None = None
    register_as: str | None = None
    workers: int | None = None
    is_retraining: bool = False
    wants_best_masks: bool = False

    @cached_property
    def plan(self) -> TrainingPlan:
        """What the stages need around the training loop."""
        return plan_training(self.stages[-1], self.sample, self.head_labels)


@dataclass(frozen=True, kw_only=True)
class TrainingJob:
    """One attempt at one stage of a run, with everything that a worker needs.

    Attributes:
        run: has only that stage, and the model that it starts from.
        attempt: id of this start of the stage; only the latest attempt may write.
        mlflow_run_id: None if MLflow was unreachable when the attempt started.
        initial_files: the contents of the initial model, for the workers of a cluster, which may not see its store.
    """

    run: TrainingRun
    folder: RunFolder
    attempt: str
    settings: Settings
    mlflow_run_id: str | None = None
    initial_files: ModelFiles | None = None

    @property
    def training_id(self) -> str:
        """The id of the stage."""
        return self.folder.root.name

    @property
    def recorded(self) -> ExperimentConfig:
        """The config as requested, which is stored with the models."""
        return self.run.stages[0]

    @cached_property
    def experiment(self) -> ExperimentConfig:
        """The config that the loop runs."""
        return self.recorded.as_trained()

    def batch_size(self, num_gpus: int) -> int:
        """Return the global batch for workers with this many GPUs in total."""
        if self.run.cpu_batch_size is None:
            return self.recorded.optimisation.global_batch_size
        return min(BATCH_PER_GPU * num_gpus, MAX_BATCH) or self.run.cpu_batch_size

    def sized_for(self, num_gpus: int) -> TrainingJob:
        """Return the job with its ``batch_size``. The steps stay, so a checkpoint continues on any hardware."""
        optimisation = self.recorded.optimisation.model_copy(update={"global_batch_size": self.batch_size(num_gpus)})
        stage = self.recorded.model_copy(update={"optimisation": optimisation})
        return replace(self, run=replace(self.run, stages=(stage,)))

    def read_initial_model(self) -> ModelFiles:
        """Return the model that the training starts from."""
        if self.initial_files:
            return self.initial_files
        return read_model_files(str(resolve_model(str(self.run.initial_model), self.settings.on_this_node())))

    def provenance(self, step: int, seconds: float) -> Provenance:
        """Return the provenance of a model that this job saves after ``step`` updates."""
        first, *joint = self.run.datasets
        return Provenance(
            training_id=self.training_id,
            step=step,
            training_seconds=round(seconds, 1),
            dataset_uri=first.uri,
            dataset_version=first.version,
            joint_datasets=tuple(joint),
            initial_model=self.run.initial_model,
            mlflow_run_id=self.mlflow_run_id,
            code_version=code_version(),
        )

    def last_checkpoint(self) -> Checkpoint:
        """Return the checkpoint of the last step; raise the error that ended this attempt if there is none."""
        failure = self.folder.failure_of(self.attempt)
        if failure is not None:
            raise failure
        last = latest_checkpoint(self.folder.checkpoints)
        num_steps = self.experiment.optimisation.num_steps
        if last is None or last.step < num_steps:
            raise TrainingError(
                f"training {self.training_id!r} stopped after {last.step if last else 0} of "
                f"{plural(num_steps, 'step')}; run the same command to continue"
            )
        return last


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
