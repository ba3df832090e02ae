"""Splits the foreground into objects by the boxes that its cells vote for, so that objects may touch."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from jaxtyping import Float, Int

from model.masks import Region, nearest_id
from model.networks.foreground_network import CELL_PX

_MAX_VOTERS = 64  # per connected component
_MIN_CELLS = 3
_MAX_BOX_PX = 80  # training scenes are 128 pixels tall; larger boxes are unreliable, and cut people in two


@dataclass(frozen=True, kw_only=True)
class BoxVoting:
    """Clusters the votes greedily, the best supported box first, as non-maximum suppression does."""

    min_agreement: float = 0.55
    """Two cells agree if their boxes have this IoU."""
    min_filled: float = 0.3
    """A box is an object if the cells that agree with it fill this fraction of it."""
    min_explained: float = 0.75
    """A component is split only if this fraction of its cells agree with a box. Those of a large object do not."""
    min_duplicate_iou: float = 0.8
    """Two parts of a component show the same object if the means of their boxes have this IoU."""

    def split(self, region: Region, distances_px: Float[np.ndarray, "4 h w"]) -> list[Region]:
        """Return the objects of a connected component."""
        first = (CELL_PX // 2 - np.array([region.top, region.left])) % CELL_PX
        rows, columns = np.nonzero(region.mask[first[0] :: CELL_PX, first[1] :: CELL_PX])
        if len(rows) < 2 * _MIN_CELLS:
            return [region]
        rows, columns = CELL_PX * rows + first[0], CELL_PX * columns + first[1]
        votes = _votes(columns + region.left, rows + region.top, distances_px)
        if len(boxes := self._clusters(votes)) < 2:
            return [region]
        agreement = box_iou(votes, np.array(boxes))
        if (agreement.max(1) > self.min_agreement).mean() < self.min_explained:
            return [region]
        seeds = np.zeros(region.mask.shape, np.uint8)
        seeds[rows, columns] = 1 + agreement.argmax(1)
        owners = nearest_id(seeds) * region.mask
        parts = (Region.around(region.left, region.top, owners == number + 1) for number in range(len(boxes)))
        return [part for part in parts if part.area]

    def duplicates(self, parts: Sequence[Region], distances_px: Float[np.ndarray, "4 h w"] | None) -> list[int]:
        """Return the positions of the parts that vote for the box of an earlier one, as legs do for that of a torso."""
        if len(parts) < 2 or distances_px is None:
            return []
        visible = [index for index, part in enumerate(parts) if part.area]
        boxes = np.array([_votes(*parts[index].pixels(), distances_px).mean(0) for index in visible])
        is_duplicate = np.tril(box_iou(boxes, boxes) > self.min_duplicate_iou, -1).any(1)
        return [visible[index] for index in np.flatnonzero(is_duplicate)]

    def _clusters(self, votes: Float[np.ndarray, "n 4"]) -> list[Float[np.ndarray, " 4"]]:
        step = len(votes) // _MAX_VOTERS + 1
        votes, boxes = votes[::step], list[np.ndarray]()
        agrees, is_free = box_iou(votes, votes) > self.min_agreement, np.ones(len(votes), bool)
        while True:
            members = is_free & agrees[(agrees[:, is_free].sum(1) * is_free).argmax()]
            if (num_cells := step * members.sum()) < _MIN_CELLS or not is_free.any():
                return boxes
            box = votes[members].mean(0)
            is_new = not boxes or box_iou(box[None], np.array(boxes)).max() < self.min_agreement
            if (
                is_new
                and (box[2:] - box[:2]).max() < _MAX_BOX_PX
                and num_cells * CELL_PX**2 >= self.min_filled * np.prod(box[2:] - box[:2])
            ):
                boxes.append(box)
            is_free &= ~members


def _votes(
    x: Int[np.ndarray, " n"], y: Int[np.ndarray, " n"], distances_px: Float[np.ndarray, "4 h w"]
) -> Float[np.ndarray, "n 4"]:
    """Return the boxes of the cells in which these pixels lie."""
    columns, rows = x // CELL_PX, y // CELL_PX
    left, top, right, bottom = distances_px[:, rows, columns]
    x, y = CELL_PX * columns + CELL_PX // 2, CELL_PX * rows + CELL_PX // 2
    return np.stack([x - left, y - top, x + right, y + bottom], 1)


def box_iou(first: Float[np.ndarray, "n 4"], second: Float[np.ndarray, "m 4"]) -> Float[np.ndarray, "n m"]:
    """Return the IoU of all pairs of boxes (left, top, right, bottom)."""
    a, b = first.T[:, :, None], second.T[:, None]
    width, height = np.maximum(np.minimum(a[2:], b[2:]) - np.maximum(a[:2], b[:2]), 0)
    shared = width * height
    return np.asarray(shared / ((a[2] - a[0]) * (a[3] - a[1]) + (b[2] - b[0]) * (b[3] - b[1]) - shared))
