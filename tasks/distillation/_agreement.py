"""How closely a model's masks agree with the pseudo-labels of a student's teacher."""

from __future__ import annotations

import numpy as np
from jaxtyping import Bool

from model.masks import resize_fast
from model.methods import StudentConfig
from model.methods.base import MethodConfig
from model.video import PredictorConfig, VideoPredictor
from model.video.stages.student import with_min_long_frames
from tasks.dataset import DatasetPin
from tasks.dataset.pseudo_labels import Window
from tasks.distillation._labelling import predict_window
from tasks.prediction import preset_of_method
from tasks.registry import LoadedModel
from tasks.training import student_windows

_MAX_WINDOWS = 8


def judged_preset(method: MethodConfig) -> PredictorConfig:
    """Return the preset by which a model is judged: a student treats short windows as it treats long videos.

    It then runs in 8 bits and skips frames, so that an error of either shortcut lowers its score.
    """
    return with_min_long_frames(preset_of_method(method), 0)


def comparison_windows(student: LoadedModel) -> tuple[tuple[Window, ...], bool]:
    """Return the windows that a student held out and True, or else some of its training windows and False."""
    config, origin = student.experiment.method, student.provenance
    assert isinstance(config, StudentConfig)
    pins = [DatasetPin(uri=str(origin.dataset_uri), version=origin.dataset_version or 0), *origin.joint_datasets]
    sample = student_windows(pins, student.experiment.data, config)
    return (sample.held_out or sample.training)[:_MAX_WINDOWS], bool(sample.held_out)


def window_masks(predictor: VideoPredictor, window: Window, size: tuple[int, int]) -> Bool[np.ndarray, "t h w"]:
    """Segment a window, and return its masks at ``size`` (rows, columns)."""
    predictions = predict_window(predictor, window)
    return np.stack([resize_fast(255 * found.mask.view(np.uint8), size) > 127 for _, found in predictions])


def agreement(first: Bool[np.ndarray, "t h w"], second: Bool[np.ndarray, "t h w"]) -> float:
    """Return the mean IoU over the frames in which either has a mask; 1 if neither has any."""
    both, either = (first & second).sum((1, 2)), (first | second).sum((1, 2))
    return float((both[either > 0] / either[either > 0]).mean()) if either.any() else 1.0
