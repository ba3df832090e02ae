"""Faults of known kinds, which turn a model's ids of a clip into those of a worse model."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import cv2
import numpy as np

from model.masks.ids import object_extents
from model.masks.regions import regions_in
from model.masks.shapes import Ids

_OTHER_IDS = 2000


def widened(ids: Sequence[Ids]) -> list[Ids]:
    disc = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (2 * max(ids[0].shape) // 100 + 1,) * 2)
    return [np.where(each > 0, each, cv2.dilate(each, disc)) for each in ids]


def _with_lower_part(ids: Sequence[Ids], fraction: float, renumber: Callable[[int], int]) -> list[Ids]:
    changed = [each.copy() for each in ids]
    for labels in changed:
        for number, region in regions_in(labels).items():
            is_lower = np.arange(len(region.mask))[:, None] >= (1 - fraction) * len(region.mask)
            labels[region.box][region.mask & is_lower] = renumber(number)
    return changed


def truncated(ids: Sequence[Ids]) -> list[Ids]:
    return _with_lower_part(ids, 0.25, lambda number: 0)


def split(ids: Sequence[Ids]) -> list[Ids]:
    return _with_lower_part(ids, 0.5, lambda number: number + _OTHER_IDS)


def merged(ids: Sequence[Ids]) -> list[Ids]:
    """Give the objects that touch the largest of their ids."""
    changed = []
    for labels in ids:
        count, groups = cv2.connectedComponents((labels > 0).view(np.uint8))
        largest = np.zeros(count, np.uint16)
        np.maximum.at(largest, groups[labels > 0], labels[labels > 0])
        changed.append(largest[groups])
    return changed


def without_small(ids: Sequence[Ids]) -> list[Ids]:
    """Remove the smaller half of the tracks."""
    areas = {number: extent.area for labels in ids for number, extent in object_extents(labels).items()}
    small = sorted(areas, key=areas.__getitem__)[: len(areas) // 2]
    return [labels * ~np.isin(labels, small) for labels in ids]


def with_clutter(ids: Sequence[Ids]) -> list[Ids]:
    """Add a small object that stays in one place."""
    height, width = ids[0].shape
    spot = cv2.circle(np.zeros_like(ids[0]), (width // 7, 5 * height // 6), width // 50, (_OTHER_IDS,), -1)
    return [np.where(each > 0, each, spot) for each in ids]


FAULTS = (widened, truncated, split, merged, without_small, with_clutter)
