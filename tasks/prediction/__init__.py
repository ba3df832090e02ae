"""Connects the video predictor (``model/video``) to models and footage.

``segment``, ``segment-dataset``, ``evaluate``, the promotion gate and MLflow serving all get their masks here::

    predictor = build_predictor(choose_preset(folder), load_model(folder), estimator)
    for frame, prediction in predict_clip(predictor, footage_clip(item)):
        ...
"""

from tasks.prediction._clips import (
    FRAMES_AHEAD,
    MAX_CHUNK_FRAMES,
    Clip,
    ClipPlan,
    footage_clip,
    memory_clip,
    plan_clip,
    predict_clip,
    read_chunks,
    stored_clip,
)
from tasks.prediction._export import export_onnx
from tasks.prediction._presets import baseline_preset, build_predictor, choose_preset, preset_of_method
from tasks.prediction._spec import values_of

__all__ = [
    "FRAMES_AHEAD",
    "MAX_CHUNK_FRAMES",
    "Clip",
    "ClipPlan",
    "baseline_preset",
    "build_predictor",
    "choose_preset",
    "export_onnx",
    "footage_clip",
    "memory_clip",
    "plan_clip",
    "predict_clip",
    "preset_of_method",
    "read_chunks",
    "stored_clip",
    "values_of",
]
