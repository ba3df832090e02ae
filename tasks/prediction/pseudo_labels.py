"""What a predictor stores about a dataset's window: its pseudo-labels, and the measurements that the gate shares."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

import numpy as np
from jaxtyping import Float, UInt8
from torch import Tensor

from model.masks.resize import downscale, resize_area, resize_nearest, scaled_size
from model.masks.shapes import Ids
from model.metrics.quality import Masks
from model.video.cache import MeasurementCache
from model.video.change import changes_in
from model.video.predictor import FRAME_RATE, FramePrediction
from tasks.dataset.frames import FrameReader
from tasks.dataset.gate_cache import measurements_file, read_cached, write_cached
from tasks.dataset.pseudo_labels import write_pseudo_labels
from tasks.dataset.windows import Window
from tasks.prediction.clips import stored_clip
from tasks.prediction.spec import LoadedPredictor

_LABEL_SIDE_PX = 512  # more than any method sees
_IDS_SIDE_PX = 854  # and more than a detector does


def storing_pseudo_labels(
    predictions: Iterable[FramePrediction], windows: Sequence[Window], teacher: str, first_frame: int = 0
) -> Iterator[FramePrediction]:
    """Pass on the predictions of a clip from ``first_frame`` on, and store each window when it is complete."""
    window_of = {frame: window for window in windows for frame in window.frames}
    frames = []
    for index, found in enumerate(predictions, first_frame):
        if window := window_of.get(index):
            label = as_pseudo_label(found.soft_mask)
            frames.append((label, _levels(found.segments[-1]), found.is_sharp, as_stored_ids(found.ids)))
            if index == window.frames[-1]:
                masks, before, is_sharp, ids = zip(*frames, strict=True)
                coarse = np.stack([resize_area(each, before[0].shape) for each in before])  # chunks differ in size
                more = {"coarse": coarse, "is_sharp": np.array(is_sharp, np.uint8), "ids": np.stack(ids)}
                write_pseudo_labels(window, teacher, np.stack(masks), **more)
                frames.clear()
        yield found


def as_pseudo_label(foreground: Float[Tensor, "H W"]) -> UInt8[np.ndarray, "h w"]:
    """Return a frame's foreground probability as it is stored: downscaled, and from 0 to 255."""
    return downscale(_levels(foreground), _LABEL_SIDE_PX)


def as_stored_ids(ids: Ids) -> Ids:
    """Return a frame's ids as they are stored."""
    rows, columns = ids.shape
    return resize_nearest(ids, scaled_size(rows, columns, _IDS_SIDE_PX)).astype(np.uint16)


def _levels(soft: Float[Tensor, "h w"]) -> UInt8[np.ndarray, "h w"]:
    return (255 * soft).round().byte().numpy()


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
