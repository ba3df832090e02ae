"""Measurements of a dataset's window: its raw change, and those that the teacher and compared models share."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

import numpy as np
from jaxtyping import Float

from model.metrics.quality import Masks
from model.video.cache import MeasurementCache
from model.video.change import changes_in
from model.video.predictor import FRAME_RATE
from tasks.dataset.frames import FrameReader
from tasks.dataset.gate_cache import measurements_file, read_cached, write_cached
from tasks.dataset.windows import Window
from tasks.prediction.clips import stored_clip
from tasks.prediction.spec import LoadedPredictor


@contextmanager
def sharing_measurements(loaded: LoadedPredictor, window: Window) -> Iterator[LoadedPredictor]:
    """Provide the predictor with what others have measured in these frames, and afterwards store what it measured.

    The file is replaced only if it was of little use, so it does not grow with the number of models. Pipelines
    without DINOv2 are cheap, and share nothing.
    """
    if not loaded.spec.preset.pipeline.uses_objectness:
        yield loaded
        return
    file = measurements_file(window)
    cache = MeasurementCache(read_cached(file))
    yield replace(loaded, predictor=loaded.predictor.with_cache(cache))
    if cache.reused_fraction < 0.25:
        write_cached(file, cache.to_bytes())


def window_changes(
    window: Window, frames: Sequence[int], objects: Masks | None = None
) -> list[Float[np.ndarray, "h w"]]:
    """Return the change of ascending frames, given by their index in the clip. See ``changes_in`` for ``objects``."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    rate = stored_clip(reader, 0, window.frames).frame_rate or FRAME_RATE
    images = (reader.read_image(0, frame).permute(1, 2, 0).contiguous().numpy() for frame in window.frames)
    return changes_in(images, [window.frames.index(frame) for frame in frames], rate, objects)
