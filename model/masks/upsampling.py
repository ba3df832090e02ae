"""Scales objects from a network's resolution to that of their frame, at a cost proportional to their boxes."""

from __future__ import annotations

from collections.abc import Mapping

import cv2
import numpy as np
from jaxtyping import Float, Int

from model.masks.regions import Region

_NEIGHBOURS = np.ones((3, 3), np.uint8)
_BILINEAR = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP


def upsample_regions(
    regions: Mapping[int, Region], probability: Float[np.ndarray, "h w"], size: tuple[int, ...]
) -> dict[int, Region]:
    """Return disjoint objects in a frame of ``size`` (rows, columns), sorted by id.

    An object keeps the pixels around it where the bilinearly resized ``probability`` exceeds 0.5. One that keeps no
    pixel is left out. The result does not depend on how the objects are numbered.
    """
    is_taken = np.zeros(probability.shape, bool)
    found = {}
    step_y, step_x = (coarse / fine for coarse, fine in zip(probability.shape, size, strict=True))
    for region in regions.values():
        is_taken[region.box] |= region.mask
    for number, region in sorted(regions.items(), key=lambda item: item[1].xywh):
        padded = cv2.copyMakeBorder(region.mask.view(np.uint8), 1, 1, 1, 1, cv2.BORDER_CONSTANT, value=(0,))
        own, grown = (
            Region(region.left - 1, region.top - 1, each.view(bool)).moved(np.zeros(2), probability.shape)
            for each in (padded, cv2.dilate(padded, _NEIGHBOURS))
        )
        support = own.mask | (grown.mask & ~is_taken[own.box])
        is_taken[own.box] |= support
        (top, rows), (left, columns) = map(_nearest, own.box, probability.shape, size)
        if len(rows) and len(columns):
            view = np.array([[step_x, 0, (left + 0.5) * step_x - 0.5], [0, step_y, (top + 0.5) * step_y - 0.5]])
            soft = cv2.warpAffine(probability, view, (len(columns), len(rows)), None, _BILINEAR, cv2.BORDER_REPLICATE)
            found[number] = Region.around(left, top, (soft > 0.5) & support.take(columns, 1).take(rows, 0))
    return {number: region for number, region in sorted(found.items()) if region.mask.size}


def _nearest(span: slice, coarse: int, fine: int) -> tuple[int, Int[np.ndarray, " n"]]:
    """Return the first fine pixel whose centre lies in a span of coarse pixels, and where in it all such pixels lie."""
    start, stop = ((2 * end * fine + coarse - 1) // (2 * coarse) for end in (span.start, span.stop))
    return start, (2 * np.arange(start, stop) + 1) * coarse // (2 * fine) - span.start


def paint_regions(regions: Mapping[int, Region], ids: np.ndarray) -> np.ndarray:
    """Write the objects into an empty id map, and return the mask of all of them."""
    mask = np.zeros(ids.shape, bool)
    for number, region in regions.items():
        np.copyto(ids[region.box], ids.dtype.type(number), where=region.mask)
        mask[region.box] |= region.mask
    return mask
