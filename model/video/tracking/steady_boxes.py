"""The boxes of a tracker's result, which describe an object rather than its visible pixels in one frame.

The bounding box of a mask swings with each stride, shrinks behind another object, and vanishes with it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

import numpy as np

from model.masks.boxes import Box, box_areas, intersections, mean_around, translation

PixelBoxes = Mapping[int, tuple[int, int, int, int]]
"""Left, top, width and height of the objects of one frame, by id."""

_SMOOTHING_SECONDS = 0.4  # before and after a frame
_MAX_HIDDEN_SECONDS = 2.0
_MIN_COVERED = 0.5  # of the box of a hidden object, by those of the others


def steady_boxes(visible: Iterable[PixelBoxes], seconds: Sequence[float]) -> list[PixelBoxes]:
    """Smooth the shape of each track's box, and interpolate it while other objects hide it.

    A box is never shifted as a whole, so an object that darts or bounces keeps its place.

    Args:
        visible: the bounding boxes of the masks in each frame.
        seconds: the time of each frame.
    """
    paths = defaultdict[int, dict[int, Box]](dict)
    shown = []
    for frame, boxes in enumerate(visible):
        corners = np.array([*boxes.values()], float).reshape(-1, 4)
        corners[:, 2:] += corners[:, :2]
        shown.append(corners)
        for number, box in zip(boxes, corners, strict=True):
            paths[number][frame] = box
    period = float(np.median(np.diff(seconds))) if len(seconds) > 1 else 0.0
    frame_rate = round(1 / period, 1) if period > 0 else 0.0
    steady = [dict[int, tuple[int, int, int, int]]() for _ in shown]
    for number, path in sorted(paths.items()):
        path.update(_hidden(path, shown, _MAX_HIDDEN_SECONDS * frame_rate))
        for frame, own in path.items():
            mean = mean_around(path, frame, round(_SMOOTHING_SECONDS * frame_rate))
            box = mean - np.tile(translation(own.tolist(), mean.tolist()), 2)
            left, top, right, bottom = map(round, box.tolist())
            steady[frame][number] = left, top, max(1, right - left), max(1, bottom - top)
    return [*steady]


def _hidden(path: Mapping[int, Box], shown: Sequence[np.ndarray], max_frames: float) -> dict[int, Box]:
    """Return the interpolated boxes in the gaps of a path, where other objects cover them."""
    return {
        frame: box
        for start, stop in pairwise(path)
        if 1 < stop - start <= max_frames
        for frame, box in enumerate(np.linspace(path[start], path[stop], stop - start + 1)[1:-1], start + 1)
        if intersections(box[None], shown[frame]).sum() >= _MIN_COVERED * box_areas(box[None])[0]
    }
