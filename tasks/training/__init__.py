"""Train a model on a dataset. Each part may import those above it::

data/           the split of the clips, sources of frame pairs, sampling and loading
state/          the run's folder, checkpoints, stop requests and the MLflow run
loop/           the training loop of one worker
driver/         starts or resumes a training, locally or on Ray Train, and publishes the model
adaptation.py   fine-tunes a trained model on a single clip at test time
"""

from tasks.training.data import held_out, is_static, percent_to_hold_out, pin_dataset, scenes_for, student_windows
from tasks.training.driver import (
    TrainingResult,
    default_training_id,
    legacy_overrides,
    refine,
    refinement_stages,
    train,
    with_weight_hashes,
)
from tasks.training.loop import ClipProbe, foreground_of, probe_clip, probe_clips
from tasks.training.state import (
    Pins,
    RunFolder,
    TrainingProgress,
    config_as_started,
    discard_idle_trainings,
    discard_training,
    interrupted_pins,
    recorded_pins,
)

__all__ = [
    "ClipProbe",
    "Pins",
    "RunFolder",
    "TrainingProgress",
    "TrainingResult",
    "config_as_started",
    "default_training_id",
    "discard_idle_trainings",
    "discard_training",
    "foreground_of",
    "held_out",
    "interrupted_pins",
    "is_static",
    "legacy_overrides",
    "percent_to_hold_out",
    "pin_dataset",
    "probe_clip",
    "probe_clips",
    "recorded_pins",
    "refine",
    "refinement_stages",
    "scenes_for",
    "student_windows",
    "train",
    "with_weight_hashes",
]
