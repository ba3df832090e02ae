"""Loads a teacher, and runs a predictor over a window."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from model.video import presets
from model.video.config import PredictorConfig
from model.video.predictor import FramePrediction, VideoPredictor
from tasks.base.errors import WeightsError
from tasks.base.settings import Settings
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.experiment.config import ExperimentConfig
from tasks.footage.frames import Frame
from tasks.prediction.clips import predict_clip, stored_clip
from tasks.prediction.networks import choose_preset, preset_of_method
from tasks.prediction.spec import PredictorSpec
from tasks.training.data.teachers import TEACHERS, teacher_files
from tasks.training.plans import plan_training


def predict_window(predictor: VideoPredictor, window: Window) -> Iterator[tuple[Frame, FramePrediction]]:
    """Yield each frame of a window with its prediction, as ``gwm segment`` would make it for these frames alone."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    with closing(predict_clip(predictor, stored_clip(reader, 0, window.frames))) as predictions:
        yield from predictions


def teacher_spec(name: str, settings: Settings) -> PredictorSpec:
    """Return the predictor of a preset or of a trained teacher."""
    if name in TEACHERS:
        return PredictorSpec(preset=teacher_preset(name))
    files = teacher_files(name, settings)
    return PredictorSpec(preset=preset_of_method(files.experiment.method), files=files)


def teacher_preset(name: str) -> PredictorConfig:
    """Return the preset of a teacher, after downloading the weights that it needs."""
    if not TEACHERS[name].pipeline.uses_objectness:
        return TEACHERS[name]
    preset = choose_preset(quick=name == presets.QUICK.name, sam2=name.endswith("-sam2"))
    if preset.name != name:
        raise WeightsError(
            f"the teacher {name} needs DINOv2, which is unavailable or switched off by GWM_FEATURES=none: train when "
            "it can be downloaded, or accept coarser masks with --set teacher.preset=no-features"
        )
    return preset


def is_teacher_available(experiment: ExperimentConfig) -> bool:
    """Return whether the weights of a training's teacher are here or can be downloaded."""
    try:
        if (teacher := plan_training(experiment).teacher) in TEACHERS:
            teacher_preset(teacher)
    except WeightsError:
        return False
    return True
