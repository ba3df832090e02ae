"""Boxes as left, top, right and bottom."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import numpy as np
from jaxtyping import Float

from model.masks.regions import Region

Box = Float[np.ndarray, " 4"]
Boxes = Float[np.ndarray, "_ 4"]


def boxes_of(regions: Iterable[Region]) -> Boxes:
    """Return the box of each region."""
    boxes = np.array([region.xywh for region in regions], float).reshape(-1, 4)
    boxes[:, 2:] += boxes[:, :2]
    return boxes


def box_areas(boxes: Boxes) -> Float[np.ndarray, " n"]:
    """Return the area of each box."""
    return np.asarray((boxes[:, 2] - boxes[:, 0]) * (boxes[:, 3] - boxes[:, 1]))


def intersections(first: Boxes, second: Boxes) -> Float[np.ndarray, "n m"]:
    """Return the shared area of all pairs."""
    a = first.T.copy()[:, :, None]
    b = second.T.copy()[:, None]
    width, height = np.maximum(np.minimum(a[2:], b[2:]) - np.maximum(a[:2], b[:2]), 0)
    return np.asarray(width * height)


def box_iou(first: Boxes, second: Boxes) -> Float[np.ndarray, "n m"]:
    """Return the IoU of all pairs."""
    shared = intersections(first, second)
    return np.asarray(shared / (box_areas(first)[:, None] + box_areas(second) - shared))


def union(first: Box, second: Box) -> Box:
    """Return the smallest box around both."""
    a = first.tolist()
    b = second.tolist()
    return np.array([min(a[0], b[0]), min(a[1], b[1]), max(a[2], b[2]), max(a[3], b[3])])


def mean_around(path: Mapping[int, Box], frame: int, radius: int) -> Box:
    """Average a track's boxes over symmetric pairs of frames, which keeps a box that moves or grows evenly."""
    offsets = (n for n in range(-radius, radius + 1) if frame + n in path and frame - n in path)
    return np.asarray(np.mean([path[frame + n] for n in offsets], 0))


def translation(first: Sequence[float], second: Sequence[float]) -> list[float]:
    """Return how far opposite edges have both moved in x and y, which is 0 for a box that only grows or shrinks."""
    return [sorted((0.0, second[n] - first[n], second[n + 2] - first[n + 2]))[1] for n in (0, 1)]
