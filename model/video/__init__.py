"""Video object segmentation at inference time.

``pipelines.py`` has the algorithms, and ``presets.py`` their named settings. The package needs neither Ray, Prefect nor
MLflow::

    predictor = VideoPredictor(presets.DEFAULT, networks)
    for prediction in predictor.predict(frames):
        prediction.mask, prediction.ids
"""

from model.video import pipelines, presets
from model.video.cache import MeasurementCache
from model.video.chunk import ChunkResult, Networks, Observer, Pipeline
from model.video.cues.proposals import Proposals
from model.video.flow import FlowConfig
from model.video.predictor import FramePrediction, VideoPredictor
from model.video.presets import PredictorConfig
from model.video.realtime import Realtime, StreamConfig
from model.video.refinement import CrfRefinement, LearnedRefinement
from model.video.spool import ProbabilitySpool
from model.video.tracking.identities import TrackFilter
from model.video.tracking.sam2 import Sam2Tracking
from model.video.tracking.tracker import TrackerConfig

__all__ = [
    "ChunkResult",
    "CrfRefinement",
    "FlowConfig",
    "FramePrediction",
    "LearnedRefinement",
    "MeasurementCache",
    "Networks",
    "Observer",
    "Pipeline",
    "PredictorConfig",
    "ProbabilitySpool",
    "Proposals",
    "Realtime",
    "Sam2Tracking",
    "StreamConfig",
    "TrackFilter",
    "TrackerConfig",
    "VideoPredictor",
    "pipelines",
    "presets",
]
