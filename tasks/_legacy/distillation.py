"""Functions that earlier releases exported for their gate. ``tasks.promotion`` no longer uses them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from itertools import islice

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from model.masks import Image, resize_fast
from model.methods import MethodConfig, StudentConfig
from model.video import PredictorConfig, VideoPredictor
from model.video.former import StudentSegmentation
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import WINDOW_FRAMES, Window
from tasks.distillation._labelling import predict_window
from tasks.experiment import ExperimentConfig
from tasks.prediction import preset_of_method
from tasks.registry import LoadedModel
from tasks.training import plan_training

_MAX_WINDOWS = 8


def is_student(experiment: ExperimentConfig) -> bool:
    """Return whether an experiment trains a real-time model."""
    return isinstance(experiment.method, StudentConfig)


def keyframe_masks(
    predictor: VideoPredictor | None, window: Window, teacher: str, images: Mapping[int, Image]
) -> Bool[Tensor, "t h w"]:
    """Return a predictor's masks, or for None the teacher's, of the frames whose indices are the keys of ``images``."""
    labels = read_pseudo_labels(window, teacher) > 127
    masks = window_masks(predictor, window, (labels.shape[1], labels.shape[2])) if predictor else labels
    return torch.from_numpy(masks[[window.frames.index(frame) for frame in images]])


def judged_preset(method: MethodConfig) -> PredictorConfig:
    """Return the preset by which a model is judged: a legacy student treats short windows as it treats long videos.

    It then runs in 8 bits and skips frames, so that an error of either shortcut lowers its score.
    """
    preset = preset_of_method(method)
    is_student = isinstance(method, StudentConfig) and not method.is_causal
    return preset.with_settings(student=StudentSegmentation(min_long_frames=0)) if is_student else preset


def comparison_windows(student: LoadedModel) -> tuple[tuple[Window, ...], bool]:
    """Return the windows that a student held out and True, or else some of its training windows and False."""
    sample = plan_training(student.experiment).windows(student.provenance.datasets)
    return (sample.held_out or sample.training)[:_MAX_WINDOWS], bool(sample.held_out)


def window_masks(predictor: VideoPredictor, window: Window, size: tuple[int, int]) -> Bool[np.ndarray, "t h w"]:
    """Segment a window, and return its masks at ``size`` (rows, columns).

    A causal predictor first sees the frames before the window, as it would in a recording, to learn the background.
    """
    start, stop = window.frames.start, window.frames.stop
    lead = min(start, WINDOW_FRAMES) if predictor.config.pipeline.is_causal else 0
    predictions = islice(predict_window(predictor, replace(window, frames=range(start - lead, stop))), lead, None)
    return np.stack([resize_fast(255 * found.mask.view(np.uint8), size) > 127 for _, found in predictions])
