"""Small questions about masks."""

from __future__ import annotations

from collections.abc import Callable

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8

Ids = UInt8[np.ndarray, "H W"]
Mask = Bool[np.ndarray, "H W"]
Pixel = tuple[int, int]
"""Column and row."""

_Counts = Int[np.ndarray, " n"]
_TOUCHING = 0.1
"""Share of a region's outline along an object from which it is part of that: a leg is, a cat beside a dog is not."""

SPOT = 3  # pixels around a click


def area(mask: Mask) -> int:
    """Return the number of pixels."""
    return int(np.count_nonzero(mask))


def iou(first: Mask, second: Mask) -> float:
    """Return the intersection over union; 0 where both are empty."""
    return area(first & second) / max(1, area(first | second))


def spot(point: Pixel, size: tuple[int, int], radius: int = SPOT) -> Mask:
    """Return the pixels around one."""
    return cv2.circle(np.zeros(size, np.uint8), point, radius, 1, cv2.FILLED).view(bool)


def depth(region: Mask) -> Float[np.ndarray, "H W"]:
    """Return how many pixels inside a region each one lies."""
    box, inside = _box(region), np.zeros(region.shape, np.float32)
    inside[box] = cv2.distanceTransform(np.pad(region[box].view(np.uint8), 1), cv2.DIST_L2, 5)[1:-1, 1:-1]
    return inside


def deepest(region: Mask) -> Pixel:
    """Return the pixel that is farthest from the outline of a region."""
    row, column = np.unravel_index(depth(region).argmax(), region.shape)
    return int(column), int(row)


def part_at(mask: Mask, point: Pixel) -> Mask:
    """Return what is connected to a pixel of a mask."""
    filled = mask.astype(np.uint8)
    cv2.floodFill(filled, None, point, 2)
    return mask & (filled == 2)


def parts(mask: Mask, other: Mask, wanted: Callable[[_Counts, _Counts], Bool[np.ndarray, " n"]]) -> Mask:
    """Return some connected parts of a mask. wanted: gets the pixels that each has, and shares with ``other``."""
    box, chosen = _box(mask), np.zeros_like(mask)
    marked = mask[box]
    count, numbers = cv2.connectedComponents(marked.view(np.uint8), connectivity=4)
    own = numbers[marked]
    sizes, shared = (np.bincount(each, minlength=count) for each in (own, own[other[box][marked]]))
    chosen[box][marked] = wanted(sizes, shared)[own]
    return chosen


def touched(region: Mask, ids: Ids, min_contact: float = _TOUCHING) -> int | None:
    """Return the object that has most of a region and its outline; None where that is hardly any."""
    if not region.any():
        return None
    around = cv2.dilate(region.view(np.uint8), np.ones((5, 5), np.uint8)).astype(bool) & (~region | (ids > 0))
    counts = np.bincount(ids[around], minlength=256)
    number = int(counts[1:].argmax()) + 1
    return number if counts[number] > min_contact * area(around) else None


def nearest_object(ids: Ids, point: Pixel) -> tuple[int, float]:
    """Return the object next to a pixel, and how far it is in sides of a square as large as itself; 0 without any."""
    outlines, _ = cv2.findContours(ids, cv2.RETR_LIST, cv2.CHAIN_APPROX_NONE)
    if not outlines:
        return 0, np.inf
    edge = np.concatenate(outlines)[:, 0]
    distances = np.hypot(*(edge - point).T)
    column, row = edge[distances.argmin()]
    return int(ids[row, column]), float(distances.min()) / area(ids == ids[row, column]) ** 0.5


def _box(mask: Mask) -> tuple[slice, slice]:
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    return slice(top, top + max(1, height)), slice(left, left + max(1, width))
