"""Fast resizing of frames. This module does not import torch."""

from __future__ import annotations

import cv2
import numpy as np
from numpy.typing import NDArray


def resize_fast(image: NDArray[np.uint8], size: tuple[int, int]) -> NDArray[np.uint8]:
    """Return an image at ``size`` (rows, columns): halved while it is twice as large, then resized bilinearly.

    The result is close to area averaging, for which OpenCV takes five times as long.
    """
    while image.shape[0] >= 2 * size[0] and image.shape[1] >= 2 * size[1]:
        half = (image.shape[1] // 2, image.shape[0] // 2)
        image = np.asarray(cv2.resize(image, half, interpolation=cv2.INTER_LINEAR), np.uint8)  # means of 2 x 2 pixels
    return np.asarray(cv2.resize(image, size[::-1], interpolation=cv2.INTER_LINEAR), np.uint8)
