"""Connects the video predictor (``model/video``) to models, footage and workers.

``segment``, ``segment-dataset``, ``evaluate``, pseudo-labelling, the promotion gate and serving get their masks here::

    loaded = PredictorSpec.choose(folder, quick=True).load("cpu")
    for frame, prediction in predict_clip(loaded.predictor, footage_clip(item)):
        ...
"""

from tasks.prediction._changes import window_changes
from tasks.prediction._chunk_store import ChunkStore, chunk_store
from tasks.prediction._clips import (
    FRAMES_AHEAD,
    MAX_CHUNK_FRAMES,
    Clip,
    ClipChunk,
    footage_clip,
    memory_clip,
    predict_clip,
    segment_chunks,
    stored_clip,
)
from tasks.prediction._export import export_onnx
from tasks.prediction._live import LiveObjects, LiveSegmenter
from tasks.prediction._measurements import sharing_measurements
from tasks.prediction._presets import (
    baseline_preset,
    build_predictor,
    bundled_foreground,
    bundled_instances,
    choose_preset,
    instances_of,
    preset_of_method,
)
from tasks.prediction._pseudo_labels import as_pseudo_label, storing_pseudo_labels
from tasks.prediction._spec import LoadedPredictor, PredictorSpec
from tasks.prediction._workers import (
    MIN_ITEMS,
    WorkerDiedError,
    map_in_order,
    map_items,
    max_workers,
    should_parallelise,
)

__all__ = [
    "FRAMES_AHEAD",
    "MAX_CHUNK_FRAMES",
    "MIN_ITEMS",
    "ChunkStore",
    "Clip",
    "ClipChunk",
    "LiveObjects",
    "LiveSegmenter",
    "LoadedPredictor",
    "PredictorSpec",
    "WorkerDiedError",
    "as_pseudo_label",
    "baseline_preset",
    "build_predictor",
    "bundled_foreground",
    "bundled_instances",
    "choose_preset",
    "chunk_store",
    "export_onnx",
    "footage_clip",
    "instances_of",
    "map_in_order",
    "map_items",
    "max_workers",
    "memory_clip",
    "predict_clip",
    "preset_of_method",
    "segment_chunks",
    "sharing_measurements",
    "should_parallelise",
    "stored_clip",
    "storing_pseudo_labels",
    "window_changes",
]
