"""Knowledge distillation: what a training with a teacher needs before and after the training loop.

::

    label_datasets           run the teacher over a sample of the datasets, and cache pseudo-labels and keyframes
    compare_with_teacher     report whether the training paid: agreement, speed, and a page with both side by side
    has_static_cameras       whether a dataset is the kind of footage on which a student wins
"""

from tasks.distillation._cache import coarse_masks, describe_sample, label_datasets
from tasks.distillation._keyframe_masks import keyframe_masks
from tasks.distillation._labelling import is_teacher_available
from tasks.distillation._report import (
    StudentReport,
    agreement,
    compare_with_teacher,
    comparison_windows,
    judged_preset,
    window_masks,
)
from tasks.training import has_static_cameras, student_warning

__all__ = [
    "StudentReport",
    "agreement",
    "coarse_masks",
    "compare_with_teacher",
    "comparison_windows",
    "describe_sample",
    "has_static_cameras",
    "is_teacher_available",
    "judged_preset",
    "keyframe_masks",
    "label_datasets",
    "student_warning",
    "window_masks",
]
