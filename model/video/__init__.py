"""Video object segmentation at inference time.

``pipelines.py`` has the algorithms, and ``presets.py`` their named settings. The package needs neither Ray, Prefect nor
MLflow::

    predictor = VideoPredictor(presets.DEFAULT, networks)
    for prediction in predictor.predict(frames):
        prediction.mask, prediction.ids
"""

from model.video import pipelines, presets
from model.video._cache import MeasurementCache
from model.video._change import changes_in
from model.video._chunk import ChunkResult, Networks, Observer, OnBatch, Pipeline, Reference
from model.video._config import PredictorConfig
from model.video._flow import FlowConfig, FrameBatch
from model.video._predictor import FRAME_RATE, FramePrediction, MissingFramesError, VideoPredictor
from model.video._spool import FrameSpool, ProbabilitySpool
from model.video.cues._proposals import Proposals
from model.video.realtime import Realtime
from model.video.refinement import CrfRefinement, LearnedRefinement
from model.video.stream import Stream, StreamConfig, StreamFrame
from model.video.tracking._tracker import Tracker, TrackerConfig
from model.video.tracking.appearance import InstanceEmbedding
from model.video.tracking.identities import ChunkTracks, RemovedTracks, TrackFilter
from model.video.tracking.sam2 import Sam2Tracking

__all__ = [
    "FRAME_RATE",
    "ChunkResult",
    "ChunkTracks",
    "CrfRefinement",
    "FlowConfig",
    "FrameBatch",
    "FramePrediction",
    "FrameSpool",
    "InstanceEmbedding",
    "LearnedRefinement",
    "MeasurementCache",
    "MissingFramesError",
    "Networks",
    "Observer",
    "OnBatch",
    "Pipeline",
    "PredictorConfig",
    "ProbabilitySpool",
    "Proposals",
    "Realtime",
    "Reference",
    "RemovedTracks",
    "Sam2Tracking",
    "Stream",
    "StreamConfig",
    "StreamFrame",
    "TrackFilter",
    "Tracker",
    "TrackerConfig",
    "VideoPredictor",
    "changes_in",
    "pipelines",
    "presets",
]
