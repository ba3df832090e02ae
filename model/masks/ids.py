"""Id maps: which objects they hold and where, and their transfer to a mask of a higher resolution."""

from __future__ import annotations

from typing import Any, NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool
from numpy.typing import NDArray

from model.masks.resize import resize_linear, resize_nearest
from model.masks.shapes import Ids

MAX_8_BIT_ID = 255
MAX_ID = 65_535

_MAX_INTERPOLATED = 8  # objects in a frame; more would each cost a resize of the whole frame


def narrowed(ids: NDArray[np.integer[Any]]) -> Ids:
    """Return an id map as uint8 if its ids fit, otherwise as uint16."""
    return ids.astype(np.uint8 if ids.max() <= MAX_8_BIT_ID else np.uint16, copy=False)


class Extent(NamedTuple):
    """The area and the bounding box of an object, in pixels. ``bottom`` and ``right`` are exclusive."""

    area: int
    top: int
    left: int
    bottom: int
    right: int

    def box(self, margin: int = 0) -> tuple[slice, slice]:
        """Return the row and column slices of the bounding box, enlarged by ``margin`` on every side."""
        rows = slice(max(0, self.top - margin), self.bottom + margin)
        return rows, slice(max(0, self.left - margin), self.right + margin)


def object_extents(ids: Ids) -> dict[int, Extent]:
    """Measure all objects of an id map, sorted by id, from its horizontal runs: one pass serves any number."""
    used = np.flatnonzero(ids.max(1, initial=0))
    flat = ids[used].ravel()
    width = ids.shape[1]
    is_start = np.ones(flat.size + 1, bool)
    np.not_equal(flat[1:], flat[:-1], out=is_start[1:-1])
    is_start[::width] = True  # so that every run ends within its row
    bounds = np.flatnonzero(is_start)
    values = flat[bounds[:-1]]
    runs = np.argsort(values, kind="stable")[np.count_nonzero(values == 0) :]
    if not len(runs):
        return {}
    numbers, first = np.unique(values[runs], return_index=True)
    rows, starts = np.divmod(bounds[runs], width)
    lengths = bounds[runs + 1] - bounds[runs]
    lowest = (np.minimum.reduceat(each, first) for each in (used[rows], starts))
    highest = (np.maximum.reduceat(each, first) for each in (used[rows] + 1, starts + lengths))
    measures = np.stack([np.add.reduceat(lengths, first), *lowest, *highest], 1).tolist()
    return {number: Extent(*each) for number, each in zip(numbers.tolist(), measures, strict=True)}


def ids_in(ids: Ids) -> list[int]:
    """Return the sorted object ids that occur in an id map."""
    return list(object_extents(ids))


def upsample_ids(mask: Bool[np.ndarray, "H W"], ids: Ids) -> Ids:
    """Do what ``label_mask`` does, much faster, for a mask that was merely upsampled from the area of ``ids``."""
    grown = ids + cv2.dilate(ids, np.ones((3, 3), np.uint8)) * (ids == 0)
    labelled = resize_nearest(grown, mask.shape) * mask
    return labelled if np.count_nonzero(labelled) == np.count_nonzero(mask) else label_mask(mask, ids)


def label_mask(mask: Bool[np.ndarray, "H W"], ids: Ids) -> Ids:
    """Give every pixel of a full-resolution mask the id of the nearest object in a low-resolution id map."""
    present = ids_in(ids)
    labelled = np.asarray(mask * ids.dtype.type(present[0] if present else 0))
    if len(present) < 2 or not mask.any():
        return labelled
    nearest = nearest_id(ids)
    if len(present) > _MAX_INTERPOLATED or ids.shape == mask.shape:
        return mask * resize_nearest(nearest, mask.shape)
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    box = np.s_[top : top + height, left : left + width]
    best = np.zeros((height, width), np.uint8)
    for number in present:  # interpolating each object's cell keeps the borders between objects smooth
        cell = resize_linear((nearest == number) * np.uint8(255), mask.shape)
        score = np.ascontiguousarray(cell[box])
        labelled[box][(score > best) & mask[box]] = number
        best = cv2.max(best, score)
    return labelled


def nearest_id(ids: Ids) -> Ids:
    """Return the nearest non-zero id at every pixel."""
    _, sources = cv2.distanceTransformWithLabels(
        (ids == 0).astype(np.uint8), cv2.DIST_L2, cv2.DIST_MASK_5, labelType=cv2.DIST_LABEL_PIXEL
    )
    id_of_source = np.zeros(sources.max() + 1, ids.dtype)
    id_of_source[sources[ids > 0]] = ids[ids > 0]
    return id_of_source[sources]
