"""Boxes and polygons of the objects in an id map. Coordinates are pixel corners, as in COCO."""

from __future__ import annotations

from functools import reduce
from typing import NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks.regions import Region, components, regions_in
from model.masks.shapes import Ids

Polygon = NDArray[np.int32]
"""Columns and rows, [n, 2]."""

_MIN_PART = 0.05  # of the area of an object's largest component; a distant speck would stretch the box
_TOLERANCE_PX = 0.75  # removes the staircase of a diagonal edge


class Outline(NamedTuple):
    """An object, with one polygon per connected component. Holes are filled."""

    track: int
    xywh: tuple[int, int, int, int]
    area: int
    polygons: list[Polygon]

    def bridged(self) -> Polygon:
        """Return a single polygon, in which bridges without area join the components."""
        return reduce(_bridge, self.polygons)


def outlines_in(ids: Ids) -> list[Outline]:
    """Return the objects of an id map, sorted by id."""
    outlines = []
    for track, region in regions_in(ids).items():
        _, found = components(region.mask, 1)
        least = _MIN_PART * max(part.area for part in found)
        parts = [Region(region.left + one.left, region.top + one.top, one.mask) for one in found if one.area >= least]
        whole = reduce(Region.joined, parts)
        outlines.append(Outline(track, whole.xywh, whole.area, [_polygon(part) for part in parts]))
    return outlines


def _polygon(part: Region) -> Polygon:
    # Contours run through pixel centres. At twice the size, each of these lies next to one corner of a pixel.
    doubled = part.mask.view(np.uint8).repeat(2, 0).repeat(2, 1)
    (contour,), _ = cv2.findContours(doubled, cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_SIMPLE)
    exact = (contour + 1) // 2
    simple = cv2.approxPolyDP(exact, _TOLERANCE_PX, True)
    return (simple if len(simple) >= 4 else exact).reshape(-1, 2) + np.array([part.left, part.top], np.int32)


def _bridge(first: Polygon, second: Polygon) -> Polygon:
    here, there = divmod(int(np.linalg.norm(first[:, None] - second, axis=2).argmin()), len(second))
    return np.concatenate([first[: here + 1], second[there:], second[: there + 1], first[here:]])
