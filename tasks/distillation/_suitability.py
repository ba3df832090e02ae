"""Whether a student can be trained here, and whether a dataset suits one."""

from __future__ import annotations

from statistics import fmean

from model.methods import StudentConfig
from tasks.dataset import DatasetSnapshot
from tasks.dataset.pseudo_labels import WINDOW_FRAMES, sample_windows
from tasks.distillation._labelling import teacher_preset
from tasks.errors import WeightsError
from tasks.experiment import ExperimentConfig
from tasks.training import window_context

_NUM_WINDOWS = 12
_MIN_STATIC_FRACTION = 0.75


def has_static_cameras(snapshot: DatasetSnapshot) -> bool:
    """Return whether three quarters of a small sample of the footage come from static cameras."""
    windows = sample_windows([snapshot], _NUM_WINDOWS * WINDOW_FRAMES).windows[:_NUM_WINDOWS]
    is_static = [window_context(window, StudentConfig()).is_static for window in windows]
    return bool(is_static) and fmean(is_static) >= _MIN_STATIC_FRACTION


def is_teacher_available(experiment: ExperimentConfig) -> bool:
    """Return whether the weights of a student's teacher are here or can be downloaded."""
    assert isinstance(experiment.method, StudentConfig)
    try:
        teacher_preset(experiment.method.teacher)
    except WeightsError:
        return False
    return True
