"""The description of a training job that every worker receives."""

from __future__ import annotations

from dataclasses import dataclass, replace

from tasks.base.errors import TrainingError
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import WindowSample
from tasks.experiment.config import ExperimentConfig
from tasks.registry.code_version import code_version
from tasks.registry.model_files import ModelFiles, Provenance, read_model_files
from tasks.registry.registry import resolve_model
from tasks.storage.location import Location
from tasks.training.state.checkpoint import Checkpoint, latest_checkpoint
from tasks.training.state.run_folder import RunFolder

BATCH_PER_GPU = 24
MAX_BATCH = 192


@dataclass(frozen=True, kw_only=True)
class TrainingJob:
    """Everything that a worker needs to train.

    Attributes:
        attempt: id of this start of the run; only the latest attempt may write.
        run_uri: the run's folder.
        experiment: the config of this stage.
        recorded: the config as requested, which is stored with the models.
        mlflow_run_id: None if MLflow was unreachable when the attempt started.
        initial_files: the contents of ``initial_model``, for the workers of a cluster, which may not see its store.
        sample: the windows of a training with a teacher.
        cpu_batch_size: if set, the global batch follows the hardware (``sized_for``), and has this size on CPUs.
        has_rival: a second model will share this training's MLflow run, so its curves say whose they are.
        host_id: the training whose MLflow run this one shares, as its second model.
        head_labels: the key of the pseudo-labels that the model of that training has made.
    """

    training_id: str
    attempt: str
    run_uri: str
    experiment: ExperimentConfig
    recorded: ExperimentConfig
    datasets: tuple[DatasetPin, ...]
    initial_model: str | None
    mlflow_run_id: str | None
    settings: Settings
    initial_files: ModelFiles | None = None
    sample: WindowSample | None = None
    cpu_batch_size: int | None = None
    has_rival: bool = False
    host_id: str | None = None
    head_labels: str | None = None

    @property
    def run(self) -> RunFolder:
        """The run's folder."""
        return RunFolder(root=Location(uri=self.run_uri))

    def batch_size(self, num_gpus: int) -> int:
        """Return the global batch for workers with this many GPUs in total."""
        if self.cpu_batch_size is None:
            return self.experiment.optimisation.global_batch_size
        return min(BATCH_PER_GPU * num_gpus, MAX_BATCH) or self.cpu_batch_size

    def sized_for(self, num_gpus: int) -> TrainingJob:
        """Return the job with its ``batch_size``. The steps stay, so a checkpoint continues on any hardware."""
        size = {"global_batch_size": self.batch_size(num_gpus)}
        experiment, recorded = (
            each.model_copy(update={"optimisation": each.optimisation.model_copy(update=size)})
            for each in (self.experiment, self.recorded)
        )
        return replace(self, experiment=experiment, recorded=recorded)

    def read_initial_model(self) -> ModelFiles:
        """Return the model that the training starts from."""
        if self.initial_files:
            return self.initial_files
        return read_model_files(str(resolve_model(str(self.initial_model), self.settings.on_this_node())))

    def provenance(self, step: int, seconds: float) -> Provenance:
        """Return the provenance of a model that this job saves after ``step`` updates."""
        first, *joint = self.datasets
        return Provenance(
            training_id=self.training_id,
            step=step,
            training_seconds=round(seconds, 1),
            dataset_uri=first.uri,
            dataset_version=first.version,
            joint_datasets=tuple(joint),
            initial_model=self.initial_model,
            mlflow_run_id=self.mlflow_run_id,
            code_version=code_version(),
        )

    def last_checkpoint(self) -> Checkpoint:
        """Return the checkpoint of the last step; raise the error that ended this attempt if there is none."""
        failure = self.run.failure_of(self.attempt)
        if failure is not None:
            raise failure
        last = latest_checkpoint(self.run.checkpoints)
        num_steps = self.experiment.optimisation.num_steps
        if last is None or last.step < num_steps:
            raise TrainingError(
                f"training {self.training_id!r} stopped after {last.step if last else 0} of "
                f"{plural(num_steps, 'step')}; run the same command to continue"
            )
        return last
