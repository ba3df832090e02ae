"""Starts or resumes a training, in this process or on Ray Train workers, and publishes its model."""

from tasks.training.driver._continuation import can_fine_tune, continued_overrides, held_out_overrides
from tasks.training.driver._former import legacy_overrides
from tasks.training.driver._train import (
    TrainingResult,
    default_training_id,
    refine,
    refinement_stages,
    train,
    with_weight_hashes,
)

__all__ = [
    "TrainingResult",
    "can_fine_tune",
    "continued_overrides",
    "default_training_id",
    "held_out_overrides",
    "legacy_overrides",
    "refine",
    "refinement_stages",
    "train",
    "with_weight_hashes",
]
