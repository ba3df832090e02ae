"""Legacy flow ``adapt-gwm``, kept for existing deployments: ``segment-footage`` with ``adapt_steps``."""

from __future__ import annotations

from typing import Any

from prefect import flow

from pipelines.evaluate import find_model
from pipelines.former import idle
from pipelines.masks import build_job, choose_options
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
    options = choose_options(folder, quick=False, adapt_steps=steps, formats=None, crf=crf)
    job = build_job(
        folder, out, options, adapt_steps=steps, estimator=estimator, weights=weights, learning_rate=learning_rate
    )
    result = segment_clips(inputs, job)
    publish_clips(result)
    return result
