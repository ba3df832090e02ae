"""Knowledge distillation: runs the teacher over a sample of the datasets, and caches pseudo-labels and keyframes."""

from model.metrics.quality import agreement
from tasks.distillation._cache import coarse_masks, describe_sample, label_datasets
from tasks.distillation._labelling import is_teacher_available

__all__ = ["agreement", "coarse_masks", "describe_sample", "is_teacher_available", "label_datasets"]
