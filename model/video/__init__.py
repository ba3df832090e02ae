"""Video object segmentation at inference time: one predictor, composed of stages.

``presets.py`` lists the stages of every pipeline, and ``stages/`` has one file per stage. The package needs neither
Ray, Prefect nor MLflow::

    predictor = VideoPredictor(presets.DEFAULT, networks)
    for prediction in predictor.predict(frames):
        prediction.mask, prediction.ids
"""

from model.video import presets
from model.video._chunk import Chunk, ChunkResult, Cue, FrameBatch, Networks, OnBatch, Stage
from model.video._config import PredictorConfig
from model.video._flow import FlowConfig
from model.video._identities import ChunkTracks, RemovedTracks, TrackFilter
from model.video._predictor import FRAME_RATE, FramePrediction, MissingFramesError, VideoPredictor
from model.video._spool import ProbabilitySpool
from model.video.stages.refinement import CrfRefinement, LearnedRefinement
from model.video.stages.tracking import InstanceEmbedding

__all__ = [
    "FRAME_RATE",
    "Chunk",
    "ChunkResult",
    "ChunkTracks",
    "CrfRefinement",
    "Cue",
    "FlowConfig",
    "FrameBatch",
    "FramePrediction",
    "InstanceEmbedding",
    "LearnedRefinement",
    "MissingFramesError",
    "Networks",
    "OnBatch",
    "PredictorConfig",
    "ProbabilitySpool",
    "RemovedTracks",
    "Stage",
    "TrackFilter",
    "VideoPredictor",
    "presets",
]
