"""Knowledge distillation: what the training of a student needs before and after the training loop.

::

    label_datasets           run the teacher over a sample of the datasets, and store its pseudo-labels
    compare_with_teacher     report whether the training paid: agreement, speed, and a page with both side by side
    has_static_cameras       whether a dataset is the kind of footage on which a student wins
"""

from tasks.distillation._labelling import (
    has_static_cameras,
    is_student,
    is_teacher_available,
    label_datasets,
    student_warning,
)
from tasks.distillation._report import (
    StudentReport,
    agreement,
    compare_with_teacher,
    comparison_windows,
    judged_preset,
    window_masks,
)

__all__ = [
    "StudentReport",
    "agreement",
    "compare_with_teacher",
    "comparison_windows",
    "has_static_cameras",
    "is_student",
    "is_teacher_available",
    "judged_preset",
    "label_datasets",
    "student_warning",
    "window_masks",
]
