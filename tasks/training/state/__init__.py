"""What a training stores and needs to resume: its folder, checkpoints, stop requests and MLflow run."""

from tasks.training.state._checkpoint import (
    Checkpoint,
    latest_checkpoint,
    pack_checkpoint,
    read_checkpoint,
    restore_checkpoint,
    write_checkpoint,
)
from tasks.training.state._interrupted import Pins, interrupted_pins, recorded_pins, unfinished_steps
from tasks.training.state._job import TrainingJob
from tasks.training.state._mlflow import (
    MlflowUploader,
    open_mlflow_run,
    report_with_retries,
    send_pictures,
    store_picture,
    with_mlflow_run,
)
from tasks.training.state._preemption import StopRequest, checkpoint_before_sigterm
from tasks.training.state._run_folder import (
    SECOND_STAGE,
    ProgressWatcher,
    RunFolder,
    Training,
    TrainingProgress,
    config_as_started,
    discard_idle_trainings,
    discard_training,
    find_run_folder,
    known_fields,
)

__all__ = [
    "SECOND_STAGE",
    "Checkpoint",
    "MlflowUploader",
    "Pins",
    "ProgressWatcher",
    "RunFolder",
    "StopRequest",
    "Training",
    "TrainingJob",
    "TrainingProgress",
    "checkpoint_before_sigterm",
    "config_as_started",
    "discard_idle_trainings",
    "discard_training",
    "find_run_folder",
    "interrupted_pins",
    "known_fields",
    "latest_checkpoint",
    "open_mlflow_run",
    "pack_checkpoint",
    "read_checkpoint",
    "recorded_pins",
    "report_with_retries",
    "restore_checkpoint",
    "send_pictures",
    "store_picture",
    "unfinished_steps",
    "with_mlflow_run",
    "write_checkpoint",
]
