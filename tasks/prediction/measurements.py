"""Lets the teacher and the models of a comparison share their measurements of a window, through the dataset."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from model.video.cache import MeasurementCache
from tasks.dataset.gate_cache import measurements_file, read_cached, write_cached
from tasks.dataset.windows import Window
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
