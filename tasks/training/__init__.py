"""Train a model on a dataset. Each part may import those above it::

data/           the split of the clips, sources of frame pairs, sampling and loading
state/          the run's folder, checkpoints, stop requests and the MLflow run
loop/           the training loop of one worker
driver/         starts or resumes a training, locally or on Ray Train, and publishes the model
adaptation.py   fine-tunes a trained model on a single clip at test time
"""

from tasks.training.data import held_out, is_static, percent_to_hold_out, pin_dataset, scenes_for, student_windows
from tasks.training.driver import TrainingResult, default_training_id, legacy_overrides, refine, train
from tasks.training.loop import ClipProbe, foreground_of, probe_clip, probe_clips
from tasks.training.state import (
    RunFolder,
    TrainingProgress,
    config_as_started,
    discard_idle_trainings,
    discard_training,
)

__all__ = [
    "ClipProbe",
    "RunFolder",
    "TrainingProgress",
    "TrainingResult",
    "config_as_started",
    "default_training_id",
    "discard_idle_trainings",
    "discard_training",
    "foreground_of",
    "held_out",
    "is_static",
    "legacy_overrides",
    "percent_to_hold_out",
    "pin_dataset",
    "probe_clip",
    "probe_clips",
    "refine",
    "scenes_for",
    "student_windows",
    "train",
]
