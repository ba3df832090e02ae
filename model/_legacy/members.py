"""Properties and methods that classes of ``model`` had. ``aliases.py`` adds them, so this imports none of them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from model._legacy.importer import resolve

predicts_objectness = property(lambda config: config.predictor == "objectness")
takes_flow = property(lambda config: config.predictor == "motion")
has_coarse_masks = property(lambda config: config.predictor == "coarse-segments")
sees_flow = property(lambda method: method.config.predictor == "motion")
num_frames = property(len)
num_segments = property(lambda spool: spool.frame_shape[0] if len(spool) else 0)


def append(spool: Any, probabilities: Any) -> None:
    """Add one frame to a ``ProbabilitySpool``."""
    spool.extend([probabilities])


def every(batch: Any, stride: int) -> Iterator[tuple[int, Any]]:
    """Yield index and image of the frames of a ``FrameBatch`` whose index is a multiple of ``stride``."""
    return ((index, image) for index, image in enumerate(batch.images, batch.start) if index % stride == 0)


def stride_for(config: Any, num_frames: int, frame_rate: float) -> int:
    """Return the stride of a ``FlowConfig``, which no longer depends on the length of the clip."""
    return config.stride(frame_rate)


def start_shot(pipeline: Any) -> Any:
    """Return a function that passes the memory from each chunk of a ``Default`` pipeline to the next."""
    memory = ()

    def segment(images: Any, frame_rate: float, networks: Any, observer: Any) -> Any:
        nonlocal memory
        result = pipeline.segment(images, frame_rate, replace(networks, references=memory), observer)
        memory = result.references
        return result

    return segment


def with_stage(config: Any, stage: Any) -> Any:
    """Return a ``PredictorConfig`` in which ``stage`` replaces the settings of its class."""
    return resolve("model._legacy.stages:with_stage")(config, stage)
