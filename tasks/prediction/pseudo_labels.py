"""Stores a teacher's predictions as pseudo-labels while they stream by."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import numpy as np
from jaxtyping import Float, UInt8
from torch import Tensor

from model.masks.resize import downscale, resize_area, resize_nearest, scaled_size
from model.masks.shapes import Ids
from model.video.predictor import FramePrediction
from tasks.dataset.pseudo_labels import write_pseudo_labels
from tasks.dataset.windows import Window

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
