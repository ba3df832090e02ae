"""Legacy flow ``adapt-gwm``, kept for existing deployments: ``segment-footage`` with ``adapt_steps``."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from prefect import flow

from pipelines._legacy.parameters import idle
from pipelines.evaluate import find_model
from pipelines.masks import choose_predictor
from pipelines.segment import pin_model_version, publish_clips, segment_clips


@flow(name="adapt-gwm")
@idle(rate="adaptation uses the final learning rate of the model's training")
def adapt_footage(
    inputs: list[str],
    model: str,
    out: str = "adapted",
    steps: int = 20,
    estimator: str = "dis",
    weights: str | None = None,
    learning_rate: float | None = None,
    crf: str | None = None,
) -> dict[str, Any]:
    """Fine-tune a model on each clip for a few steps, without labels, and segment the clip with it."""
    reference = pin_model_version(model)
    folder = find_model(reference)
    spec = choose_predictor(folder, adapt_steps=steps, learning_rate=learning_rate, crf=crf)
    result = segment_clips(inputs, replace(spec, estimator=estimator, weights=weights), out)
    publish_clips(result)
    return result
