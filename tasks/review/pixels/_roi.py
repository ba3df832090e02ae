"""The region of interest (ROI) that the label-free click network sees."""

from __future__ import annotations

import cv2

from model.masks import Array, Pixel, Roi

CLICK_INPUT_SIZE = (128, 224)  # input height and width of the label-free click network


def click_input(roi: Roi, frame: Array, interpolation: int = cv2.INTER_AREA) -> Array:
    """Return the ROI resized to ``CLICK_INPUT_SIZE``."""
    return cv2.resize(frame[roi.rows, roi.columns], CLICK_INPUT_SIZE[::-1], interpolation=interpolation)


def click_position(roi: Roi, point: Pixel) -> tuple[float, float]:
    """Return a point in the pixel coordinates of ``click_input``."""
    x, y = roi.normalise(point)
    return x * CLICK_INPUT_SIZE[1] - 0.5, y * CLICK_INPUT_SIZE[0] - 0.5
