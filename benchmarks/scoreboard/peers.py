"""Classical background subtraction, followed by connected components that are linked by their overlap.

Like ``gwm segment``, every peer sees the whole clip before it labels a frame: MOG2 and KNN run over it twice, with
OpenCV's default thresholds. Their shadow detection is off, because it also removes dark objects and lowers J.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

import cv2
import numpy as np
from numpy.typing import NDArray
from scipy.optimize import linear_sum_assignment

from benchmarks.scoreboard.alterations import Images

Masks = Iterable[NDArray[np.bool_]]

# the median's threshold: grey levels, plus a multiple of the pixel's noise
_MIN_DIFFERENCE = 14
_NOISE_FACTOR = 2

_MEDIAN_FRAMES = 100
_MIN_AREA_FRACTION = 0.0002  # the default of gwm segment
_OPENING, _CLOSING = (cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (side, side)) for side in (3, 7))


def _subtract(subtractor: cv2.BackgroundSubtractor, frames: Images) -> Masks:
    """Learn the background in a first pass, backwards so that it ends where the second begins."""
    cv2.setRNGSeed(0)  # KNN samples at random
    for frame in reversed(frames):
        subtractor.apply(frame)
    return (subtractor.apply(frame) > 0 for frame in frames)


def _temporal_median(frames: Images) -> Masks:
    """Threshold the difference to the median frame, adapted to each pixel's median difference."""
    samples = frames[:: len(frames) // _MEDIAN_FRAMES + 1]
    background = np.median(np.stack(samples), axis=0).astype(np.uint8)

    def difference(frame: NDArray[np.uint8]) -> NDArray[np.uint8]:
        return np.maximum.reduce(cv2.split(cv2.absdiff(frame, background)))

    threshold = _MIN_DIFFERENCE + _NOISE_FACTOR * np.median([difference(frame) for frame in samples], axis=0)
    return (difference(frame) > threshold for frame in frames)


PEERS: dict[str, Callable[[Images], Masks]] = {
    "MOG2": lambda frames: _subtract(cv2.createBackgroundSubtractorMOG2(detectShadows=False), frames),
    "KNN": lambda frames: _subtract(cv2.createBackgroundSubtractorKNN(detectShadows=False), frames),
    "median": _temporal_median,
}


def linked_components(masks: Masks) -> Iterator[NDArray[np.uint16]]:
    """Clean each mask, and yield label maps in which a component inherits the id of the one that it overlaps most."""
    previous = None
    num_ids = 0
    for mask in masks:
        opened = cv2.morphologyEx(mask.astype(np.uint8), cv2.MORPH_OPEN, _OPENING)
        count, labels, stats, _ = cv2.connectedComponentsWithStats(cv2.morphologyEx(opened, cv2.MORPH_CLOSE, _CLOSING))
        ids = np.zeros(count, np.uint16)
        if previous is not None:
            both = (labels > 0) & (previous > 0)
            earlier, columns = np.unique(previous[both], return_inverse=True)
            overlap = np.zeros((count, len(earlier)), int)
            np.add.at(overlap, (labels[both], columns), 1)
            rows, columns = linear_sum_assignment(-overlap)
            ids[rows] = np.where(overlap[rows, columns] > 0, earlier[columns], 0)
        for label in range(1, count):
            if stats[label, cv2.CC_STAT_AREA] < _MIN_AREA_FRACTION * mask.size:
                ids[label] = 0
            elif not ids[label]:
                ids[label] = num_ids = num_ids + 1
        yield (previous := ids[labels])
