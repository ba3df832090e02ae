"""Starts or resumes a training, in this process or on Ray Train workers, and publishes its model."""

from tasks.training.driver._former import legacy_overrides
from tasks.training.driver._train import TrainingResult, default_training_id, refine, train

__all__ = ["TrainingResult", "default_training_id", "legacy_overrides", "refine", "train"]
