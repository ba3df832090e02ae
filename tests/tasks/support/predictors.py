"""Predictors from networks that a test has built in memory."""

from __future__ import annotations

from typing import Any

from model.optical_flow import OpticalFlowEstimator
from tasks.prediction import LoadedPredictor, PredictorSpec, build_predictor
from tasks.registry import LoadedModel
from tasks.training.adaptation import ClipAdapter


def in_memory(model: LoadedModel, estimator: OpticalFlowEstimator | None = None, **fields: Any) -> LoadedPredictor:
    """``fields`` are those of ``PredictorSpec``."""
    spec = PredictorSpec(**fields)
    adapter = spec.adaptation and ClipAdapter(model, estimator, spec.adaptation)
    predictor = build_predictor(spec.config, model, estimator)
    return LoadedPredictor(spec=spec, model=model, predictor=predictor, adapter=adapter)
