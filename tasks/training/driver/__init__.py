"""Starts or resumes a training, in this process or on Ray Train workers, and publishes its model."""

from tasks.training.driver._continuation import can_fine_tune
from tasks.training.driver._run import TrainingRun, default_training_id, generated_id, pin_datasets
from tasks.training.driver._train import (
    TrainingResult,
    train,
    train_stages,
    with_weight_hashes,
)

__all__ = [
    "TrainingResult",
    "TrainingRun",
    "can_fine_tune",
    "default_training_id",
    "generated_id",
    "pin_datasets",
    "train",
    "train_stages",
    "with_weight_hashes",
]
