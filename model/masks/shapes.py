"""The array types of this package, and the geometry of binary masks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, Integer
from numpy.typing import NDArray

Array = np.ndarray[Any, np.dtype[Any]]

Image = NDArray[np.uint8]
"""An RGB image [H, W, 3]."""

Ids = Integer[np.ndarray, "..."]
"""An id map [H, W] of 8 or 16 bits: the object id of each pixel, 0 for the background."""

Mask = Bool[np.ndarray, "H W"]
Pixel = tuple[int, int]
"""Coordinates (x, y)."""

_Counts = Int[np.ndarray, " n"]

CLICK_RADIUS = 3  # pixels


def area(mask: Mask) -> int:
    """Return the number of foreground pixels."""
    return int(np.count_nonzero(mask))


def iou(first: Mask, second: Mask) -> float:
    """Return the intersection over union; 0 if both masks are empty."""
    return area(first & second) / max(1, area(first | second))


def click_disc(point: Pixel, size: tuple[int, int]) -> Mask:
    """Return a disc of ``CLICK_RADIUS`` around a point."""
    return cv2.circle(np.zeros(size, np.uint8), point, CLICK_RADIUS, 1, cv2.FILLED).view(bool)


def inner_distance(mask: Mask) -> Float[np.ndarray, "H W"]:
    """Return the distance transform: each pixel's distance to the background or to the border of the frame."""
    box = _bounding_box(mask)
    distance = np.zeros(mask.shape, np.float32)
    distance[box] = cv2.distanceTransform(np.pad(mask[box].view(np.uint8), 1), cv2.DIST_L2, 5)[1:-1, 1:-1]
    return distance


def component_at(mask: Mask, point: Pixel) -> Mask:
    """Return the connected component that contains a point."""
    filled = mask.astype(np.uint8)
    cv2.floodFill(filled, None, point, 2)
    return mask & (filled == 2)


def select_components(mask: Mask, other: Mask, keep: Callable[[_Counts, _Counts], Bool[np.ndarray, " n"]]) -> Mask:
    """Return the connected components of ``mask`` for which ``keep(area, overlap with other)`` is true."""
    box = _bounding_box(mask)
    selected = np.zeros_like(mask)
    foreground = mask[box]
    count, label_map = cv2.connectedComponents(foreground.view(np.uint8), connectivity=4)
    labels = label_map[foreground]
    areas, overlaps = (np.bincount(each, minlength=count) for each in (labels, labels[other[box][foreground]]))
    selected[box][foreground] = keep(areas, overlaps)[labels]
    return selected


def touching_object(region: Mask, ids: Ids, min_contact: float = 0.1) -> int | None:
    """Return the object that covers most of a region's boundary, or None if it covers less than ``min_contact``.

    The default fraction attaches a leg to its body, but not a cat to the dog beside it.
    """
    if not region.any():
        return None
    boundary = cv2.dilate(region.view(np.uint8), np.ones((5, 5), np.uint8)).astype(bool) & (~region | (ids > 0))
    counts = np.bincount(ids[boundary], minlength=2)
    object_id = int(counts[1:].argmax()) + 1
    return object_id if counts[object_id] > min_contact * area(boundary) else None


def nearest_object(ids: Ids, point: Pixel) -> tuple[int, float]:
    """Return the object nearest to a point, and its distance divided by sqrt(area); (0, inf) if there is none."""
    contours, _ = cv2.findContours((ids > 0).view(np.uint8), cv2.RETR_LIST, cv2.CHAIN_APPROX_NONE)
    if not contours:
        return 0, np.inf
    edge = np.concatenate(contours)[:, 0]
    distances = np.hypot(*(edge - point).T)
    x, y = edge[distances.argmin()]
    return int(ids[y, x]), float(distances.min()) / area(ids == ids[y, x]) ** 0.5


def _bounding_box(mask: Mask) -> tuple[slice, slice]:
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    return slice(top, top + max(1, height)), slice(left, left + max(1, width))
