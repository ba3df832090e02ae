"""The region of interest (ROI) that the label-free click network sees."""

from __future__ import annotations

import cv2
import numpy as np

from model.masks import Array, Mask, Pixel, Roi

CLICK_INPUT_SIZE = (128, 224)  # input height and width of the label-free click network
_CLICK_ROI_SCALE = 1.5  # relative to the bounding box
_MIN_SIDE_FRACTION = 0.3  # of the frame


def click_roi(mask: Mask) -> Roi:
    """Return the ROI that the click network sees around a non-empty mask."""
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))

    def span(start: int, length: int, limit: int) -> slice:
        centre, half = start + length / 2, max(_CLICK_ROI_SCALE * length, _MIN_SIDE_FRACTION * limit) / 2
        return slice(max(0, int(centre - half)), min(limit, max(int(centre - half) + 1, round(centre + half))))

    return Roi(span(top, height, mask.shape[0]), span(left, width, mask.shape[1]))


def click_input(roi: Roi, frame: Array, interpolation: int = cv2.INTER_AREA) -> Array:
    """Return the ROI resized to ``CLICK_INPUT_SIZE``."""
    return cv2.resize(frame[roi.rows, roi.columns], CLICK_INPUT_SIZE[::-1], interpolation=interpolation)


def click_position(roi: Roi, point: Pixel) -> tuple[float, float]:
    """Return a point in the pixel coordinates of ``click_input``."""
    x, y = roi.normalise(point)
    return x * CLICK_INPUT_SIZE[1] - 0.5, y * CLICK_INPUT_SIZE[0] - 0.5
