"""Train a model on a dataset: sampling, data loading, the training loop, and checkpoints to resume from.

``adaptation`` fine-tunes a trained model on a single clip at test time.
"""

from tasks.training._pseudo_labelled import student_windows, window_context
from tasks.training._roles import ClipProbe, foreground_of, probe_clip, probe_clips
from tasks.training._run_folder import (
    RunFolder,
    TrainingProgress,
    config_as_started,
    discard_idle_trainings,
    discard_training,
)
from tasks.training._selection import held_out, percent_to_hold_out
from tasks.training._sources import pin_dataset, scenes_for
from tasks.training._train import TrainingResult, default_training_id, refine, train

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
    "percent_to_hold_out",
    "pin_dataset",
    "probe_clip",
    "probe_clips",
    "refine",
    "scenes_for",
    "student_windows",
    "train",
    "window_context",
]
