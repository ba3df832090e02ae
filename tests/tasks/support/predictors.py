"""Predictors from networks that a test has built in memory."""

from __future__ import annotations

from typing import Any

from model.optical_flow.estimator import OpticalFlowEstimator
from tasks.prediction.networks import build_predictor
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.registry.model_files import LoadedModel
from tasks.training.adaptation import ClipAdapter


def in_memory(model: LoadedModel, estimator: OpticalFlowEstimator | None = None, **fields: Any) -> LoadedPredictor:
    """``fields`` are those of ``PredictorSpec``."""
    spec = PredictorSpec(**fields)
    adapter = spec.adaptation and ClipAdapter(model, estimator, spec.adaptation)
    predictor = build_predictor(spec.config, model, estimator)
    return LoadedPredictor(spec=spec, model=model, predictor=predictor, adapter=adapter)
