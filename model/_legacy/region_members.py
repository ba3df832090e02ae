"""Methods that ``Region`` had. ``aliases.py`` adds them, so this does not import it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import cv2
import numpy as np
from jaxtyping import Float, Int, UInt8

_COLOUR_LEVELS = 6  # per channel


def points(region: Any, count: int) -> Int[np.ndarray, "n 2"]:
    """Return columns and rows of pixels that are spread evenly over a region."""
    pixels = np.flatnonzero(region.mask)[np.arange(count) * (region.area - 1) // max(1, count - 1)]
    rows, columns = np.divmod(pixels, region.mask.shape[1])
    return np.column_stack([columns + region.left, rows + region.top])


def displacement(region: Any, later: Any, size: tuple[int, ...]) -> Float[np.ndarray, " 2"]:
    """Return the mean shift of the box's edges in columns and rows. Edges on the frame's border do not count."""
    shifts = []
    for before, after, side in zip(region.box, later.box, size, strict=True):
        edges = [(before.start, after.start), (before.stop, after.stop)]
        free = [second - first for first, second in edges if 0 < first < side and 0 < second < side]
        shifts.append(sum(free) / max(1, len(free)))
    return np.array(shifts[::-1])


def histogram(region: Any, image: UInt8[np.ndarray, "H W 3"]) -> Float[np.ndarray, " bins"]:
    """Return the square root of the normalised colour histogram, a unit vector."""
    mask = region.mask.view(np.uint8)
    counts = cv2.calcHist([image[region.box]], [0, 1, 2], mask, [_COLOUR_LEVELS] * 3, [0, 256] * 3)
    return np.sqrt(counts.ravel() / region.area, dtype=np.float64)


def split(region: Any, seeds: Sequence[Any]) -> list[Any]:
    """Give each pixel to the nearest seed. Where seeds overlap, the lowest one in the frame is in front."""
    size = [max(each.box[axis].stop for each in (region, *seeds)) for axis in (0, 1)]
    distances = []
    for seed in seeds:
        outside = np.ones(size, np.uint8)
        outside[seed.box] = ~seed.mask
        distances.append(cv2.distanceTransform(outside, cv2.DIST_L2, 3)[region.box] - 1e-4 * seed.box[0].stop)
    nearest = np.argmin(distances, 0)
    return [region.around(region.left, region.top, region.mask & (nearest == n)) for n in range(len(seeds))]
