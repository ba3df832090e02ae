"""Train a model on a dataset. Each part may import those above it::

data/           the split of the clips, sources of frame pairs, sampling and loading
plans.py        what each kind of training needs around the loop
state/          the run's folder, checkpoints, stop requests and the MLflow run
loop/           the training loop of one worker
driver/         starts or resumes a training, locally or on Ray Train, and publishes the model
adaptation.py   fine-tunes a trained model on a single clip at test time
_internal.py    exports to the other packages, outside the public API
"""

from tasks.training.data import (
    TEACHERS,
    held_out,
    percent_to_hold_out,
    pin_dataset,
    scenes_for,
    shows_motion,
    teacher_files,
    teacher_key,
)
from tasks.training.driver import (
    TrainingResult,
    TrainingRun,
    can_fine_tune,
    default_training_id,
    generated_id,
    pin_datasets,
    train,
    train_stages,
    with_weight_hashes,
)
from tasks.training.loop import ClipProbe, foreground_of, probe_clip, probe_clips
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state import (
    Pins,
    RunFolder,
    Training,
    TrainingProgress,
    config_as_started,
    discard_idle_trainings,
    discard_training,
    interrupted_pins,
    recorded_pins,
    unfinished_steps,
)

__all__ = [
    "TEACHERS",
    "ClipProbe",
    "Pins",
    "RunFolder",
    "Training",
    "TrainingPlan",
    "TrainingProgress",
    "TrainingResult",
    "TrainingRun",
    "can_fine_tune",
    "config_as_started",
    "default_training_id",
    "discard_idle_trainings",
    "discard_training",
    "foreground_of",
    "generated_id",
    "held_out",
    "interrupted_pins",
    "percent_to_hold_out",
    "pin_dataset",
    "pin_datasets",
    "plan_training",
    "probe_clip",
    "probe_clips",
    "recorded_pins",
    "scenes_for",
    "shows_motion",
    "teacher_files",
    "teacher_key",
    "train",
    "train_stages",
    "unfinished_steps",
    "with_weight_hashes",
]
