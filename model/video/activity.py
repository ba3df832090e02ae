"""Measures where and when something moves in a long recording, for about the cost of decoding it.

The method is three-frame differencing on thumbnails, after compensating the camera by a homography. Each cell of a grid
is then compared with its own usual change, so that a small animal counts for more than foliage, water or rain.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import pairwise

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.shapes import Image
from model.video.registration import register

GRID = (18, 32)
"""Rows and columns of cells, whatever the shape of the frames."""

_NOISE_LEVELS = 5  # of 255: what sensor noise and compression change in a blurred thumbnail
_MIN_LEVELS = 2  # faint footage has less noise too, which the usual change of a cell measures
_USUAL_PERCENTILE = 80
_USUAL_FACTOR = 2
_STRONG_LEVELS = 40
_STRONG_ACTIVITY = 0.03
_STILL_FRACTION = 0.01  # if less of the frame changes, the camera has not moved
_LIGHT_PX = 31  # a change that is smooth at this scale is one of light
_OBJECT_FRACTION = 0.1  # of the cells; a change in so many of them counts half
_CHANGED = 0.1
_SLOW_FACTOR = 2.7  # by which a slow change exceeds its cell's threshold
_NEIGHBOURS = np.ones((3, 3), np.uint8)


def cell_changes(thumbnails: Iterable[Image]) -> Iterator[UInt8[np.ndarray, "rows columns"]]:
    """Yield how much each thumbnail but the first and the last differs from both of its neighbours.

    A cut, a switched lamp, a codec's keyframe or the digit of a clock differs from only one of them.
    """
    blurred = (np.asarray(cv2.blur(image, (3, 3)), np.uint8) for image in thumbnails)
    for before, after in pairwise(_change(*pair) for pair in pairwise(blurred)):
        yield np.minimum(cv2.dilate(before, _NEIGHBOURS), after)


def unusual_changes(changes: UInt8[np.ndarray, "t rows columns"]) -> Float[np.ndarray, "t rows columns"]:
    """Return the logarithm of the factor by which each change exceeds its cell's threshold, or 0.

    A strong change always counts a little, since fish in a tank are as restless as foliage.
    """
    usual = cv2.dilate(np.percentile(changes, _USUAL_PERCENTILE, axis=0).astype(np.float32), _NEIGHBOURS)
    factors = np.maximum(1, changes / (_MIN_LEVELS + _USUAL_FACTOR * usual))
    return np.asarray(np.log(factors) + _STRONG_ACTIVITY * (changes > _STRONG_LEVELS), np.float32)


def object_activity(unusual: Float[np.ndarray, "t rows columns"]) -> Float[np.ndarray, " t"]:
    """Return the largest of ``unusual_changes`` in each thumbnail, reduced where much of the frame changes.

    An object changes few cells. Parallax, a shaken camera and rolling credits change many.
    """
    largest = unusual.max((1, 2))
    fraction = (unusual > _CHANGED).mean((1, 2))
    return np.maximum(largest / (1 + (fraction / _OBJECT_FRACTION) ** 2), np.minimum(largest, _STRONG_ACTIVITY))


def slow_activity(changes: UInt8[np.ndarray, "t rows columns"]) -> Float[np.ndarray, " t"]:
    """Return a small activity where thumbnails that are seconds apart show a clear change, and 0 elsewhere.

    The usual change is the median here, because a creeping object stays in one cell for long.
    """
    usual = cv2.dilate(np.median(changes, axis=0).astype(np.float32), _NEIGHBOURS)
    return _STRONG_ACTIVITY * (changes > _SLOW_FACTOR * (_MIN_LEVELS + _USUAL_FACTOR * usual)).any((1, 2))


def _change(previous: Image, image: Image) -> UInt8[np.ndarray, "rows columns"]:
    change = _difference(previous, image)
    if np.count_nonzero(change > _NOISE_LEVELS) > _STILL_FRACTION * change.size:
        change = np.minimum(change, _compensated_difference(previous, image))
    for axis, num_cells in enumerate(GRID):
        change = np.maximum.reduceat(change, np.arange(num_cells) * change.shape[axis] // num_cells, axis)
    return change


def _compensated_difference(previous: Image, image: Image) -> UInt8[np.ndarray, "h w"]:
    """Return the difference that the camera's motion does not explain, where both images show the scene."""
    homography = register(previous, image).homography
    size = image.shape[1::-1]
    aligned = image.copy()
    cv2.warpPerspective(previous, homography, size, aligned, borderMode=cv2.BORDER_TRANSPARENT)
    is_shared = cv2.warpPerspective(np.ones(size[::-1], np.uint8), homography, size, flags=cv2.INTER_NEAREST)
    is_inside = cv2.erode(is_shared, _NEIGHBOURS, iterations=2, borderValue=[0])
    return np.asarray(_difference(aligned, image) * is_inside, np.uint8)


def _difference(first: Image, second: Image) -> UInt8[np.ndarray, "h w"]:
    """Return the largest difference of a colour channel, without its local mean."""
    signed = cv2.subtract(first, second, dtype=cv2.CV_16S)
    red, green, blue = cv2.split(cv2.convertScaleAbs(signed - cv2.blur(signed, (_LIGHT_PX, _LIGHT_PX))))
    return np.asarray(np.maximum(np.maximum(red, green), blue), np.uint8)
