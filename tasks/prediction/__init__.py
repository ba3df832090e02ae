"""Connects the video predictor (``model/video``) to models, footage and workers.

``segment``, ``segment-dataset``, ``evaluate``, pseudo-labelling, the promotion gate and serving get their masks here::

    loaded = PredictorSpec.choose(folder, quick=True).load("cpu")
    for frame, prediction in predict_clip(loaded.predictor, footage_clip(item)):
        ...
"""

from tasks.prediction.clips import footage_clip, predict_clip
from tasks.prediction.networks import build_predictor

__all__ = ["build_predictor", "footage_clip", "predict_clip"]
