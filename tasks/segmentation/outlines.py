"""Objects as polygons with a class, as the trainers of detectors and labelling tools read them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from typing import Any, NamedTuple

import cv2
import numpy as np
import yaml
from numpy.typing import NDArray

from model.masks.regions import Region, components, regions_in
from model.masks.shapes import Ids

Polygon = NDArray[np.int32]
"""Columns and rows, [n, 2]. Coordinates are pixel corners, as in COCO."""

_MIN_PART = 0.05  # of the area of an object's largest component; a distant speck would stretch the box
_TOLERANCE_PX = 0.75  # removes the staircase of a diagonal edge


class Outline(NamedTuple):
    """An object, with one polygon per connected component. Holes are filled."""

    track: int
    xywh: tuple[int, int, int, int]
    area: int
    polygons: list[Polygon]
    kind: str | None = None

    def bridged(self) -> Polygon:
        """Return a single polygon, in which bridges without area join the components."""
        return reduce(_bridge, self.polygons)


def outlines_in(ids: Ids, kinds: Mapping[int, str | None] | None = None) -> list[Outline]:
    """Return the objects of an id map, sorted by id."""
    outlines = []
    for track, region in regions_in(ids).items():
        _, found = components(region.mask, 1)
        least = _MIN_PART * max(part.area for part in found)
        parts = [Region(region.left + one.left, region.top + one.top, one.mask) for one in found if one.area >= least]
        whole = reduce(Region.joined, parts)
        outlines.append(Outline(track, whole.xywh, whole.area, list(map(_polygon, parts)), (kinds or {}).get(track)))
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


def class_numbers(kinds: Iterable[str | None]) -> dict[str | None, int]:
    """Number some kinds from 0, in alphabetical order. None stands for objects without a kind."""
    return {kind: number for number, kind in enumerate(sorted(set(kinds) or {None}, key=lambda kind: kind or ""))}


def coco_categories(classes: Mapping[str | None, int], unnamed: str = "object") -> list[dict[str, Any]]:
    """Return COCO's categories, whose ids count from 1. RF-DETR would skip the supercategory "none"."""
    return [{"id": number + 1, "name": kind or unnamed, "supercategory": "object"} for kind, number in classes.items()]


def yolo_names(classes: Mapping[str | None, int]) -> str:
    """Return the lines of ``data.yaml`` that name the classes."""
    names = [kind or "object" for kind in classes]
    return yaml.safe_dump({"nc": len(names), "names": names}, default_flow_style=None, sort_keys=False)


def yolo_lines(outlines: Sequence[Outline], size: tuple[int, ...], classes: Mapping[str | None, int]) -> bytes:
    """Return one polygon per line. A file can not also hold boxes; readers derive them from the polygons."""
    lines = (
        f"{classes[each.kind]} {' '.join(f'{value:.6f}' for value in (each.bridged() / size[1::-1]).flat)}\n"
        for each in outlines
    )
    return "".join(lines).encode()
