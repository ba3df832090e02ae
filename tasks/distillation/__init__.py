"""Knowledge distillation: what a training with a teacher needs before and after the training loop.

::

    label_datasets           run the teacher over a sample of the datasets, and cache pseudo-labels and keyframes
    compare_with_teacher     write a student's agreement with its teacher and the speed of both
    has_static_cameras       whether a dataset is the kind of footage on which a student wins
"""

from model.metrics.quality import agreement
from tasks.distillation._cache import coarse_masks, describe_sample, label_datasets
from tasks.distillation._labelling import is_teacher_available
from tasks.distillation._report import StudentReport, compare_with_teacher, report_speed
from tasks.training import has_static_cameras, student_warning

__all__ = [
    "StudentReport",
    "agreement",
    "coarse_masks",
    "compare_with_teacher",
    "describe_sample",
    "has_static_cameras",
    "is_teacher_available",
    "label_datasets",
    "report_speed",
    "student_warning",
]
