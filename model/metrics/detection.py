"""Precision, recall and F1 of boxes, whatever their ids."""

from __future__ import annotations

from dataclasses import dataclass
from statistics import fmean
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float, Int

from model.masks.boxes import Boxes, box_areas, box_iou, intersections

IOU_THRESHOLDS = (0.3, 0.5, 0.7)

_MIN_COVERED = 0.5  # of a box that lies within an ignored one


@dataclass(frozen=True)
class BoxCounts:
    """The true and the found boxes of some frames, and the matches at each of ``IOU_THRESHOLDS``."""

    num_true: int = 0
    num_found: int = 0
    num_matched: tuple[int, ...] = (0,) * len(IOU_THRESHOLDS)

    def __add__(self, other: BoxCounts) -> BoxCounts:
        matched = tuple(map(sum, zip(self.num_matched, other.num_matched, strict=True)))
        return BoxCounts(self.num_true + other.num_true, self.num_found + other.num_found, matched)

    def f1(self, iou: float = 0.5) -> float:
        """Return the F1 score; 1 if there is no box at all."""
        total = self.num_true + self.num_found
        return 2 * self.num_matched[IOU_THRESHOLDS.index(iou)] / total if total else 1.0

    def precision(self, iou: float = 0.5) -> float:
        """Return the fraction of the found boxes that match; 1 if there is none."""
        return self.num_matched[IOU_THRESHOLDS.index(iou)] / self.num_found if self.num_found else 1.0

    def recall(self, iou: float = 0.5) -> float:
        """Return the fraction of the true boxes that match; 1 if there is none."""
        return self.num_matched[IOU_THRESHOLDS.index(iou)] / self.num_true if self.num_true else 1.0

    def num_errors(self, iou: float = 0.5) -> int:
        """Return the number of misses and false finds."""
        return self.num_true + self.num_found - 2 * self.num_matched[IOU_THRESHOLDS.index(iou)]

    @property
    def mean_f1(self) -> float:
        """The mean over the thresholds, which varies less on a few boxes than any one of them."""
        return fmean(map(self.f1, IOU_THRESHOLDS))


class BoxMatch(NamedTuple):
    """The one-to-one assignment of a frame's found boxes to its true ones."""

    partner: Int[np.ndarray, " m"]
    """The true box of each found one, where its ``iou`` is above 0."""
    iou: Float[np.ndarray, " m"]
    is_counted: Bool[np.ndarray, " m"]
    """False for a found box that shows what is ignored."""
    num_true: int

    def counts(self) -> BoxCounts:
        """Return the counts of this frame."""
        matched = tuple(int((self.iou[self.is_counted] >= each).sum()) for each in IOU_THRESHOLDS)
        return BoxCounts(self.num_true, int(self.is_counted.sum()), matched)


def match_detections(true: Boxes, is_ignored: Bool[np.ndarray, " n"], found: Boxes) -> BoxMatch:
    """Maximise the summed IoU. An ignored box is no miss, and what matches it or lies within it is no false find."""
    from scipy.optimize import linear_sum_assignment  # slow to import

    table = np.nan_to_num(box_iou(true, found))
    rows, columns = linear_sum_assignment(table, maximize=True)
    partner = np.zeros(len(found), int)
    iou = np.zeros(len(found))
    partner[columns], iou[columns] = rows, table[rows, columns]
    is_excused = intersections(true[is_ignored], found).max(0, initial=0) > _MIN_COVERED * box_areas(found)
    is_matched = iou >= IOU_THRESHOLDS[0]
    is_excused[is_matched] = is_ignored[partner[is_matched]]
    return BoxMatch(partner, iou, ~is_excused, int((~is_ignored).sum()))
