"""Resizing of images, masks and id maps. Sizes are (rows, columns), which is the reverse of OpenCV's order."""

from __future__ import annotations

import cv2
import numpy as np

from model.masks.shapes import Array, Image


def resize_linear(array: Array, size: tuple[int, ...]) -> Array:
    """Resize bilinearly. Like ``resize_area`` and ``resize_nearest``, it returns an array of that size uncopied."""
    return _resize(array, size, cv2.INTER_LINEAR)


def resize_area(array: Array, size: tuple[int, ...]) -> Array:
    """Resize by area averaging, which shrinks without aliasing."""
    return _resize(array, size, cv2.INTER_AREA)


def resize_nearest(array: Array, size: tuple[int, ...]) -> Array:
    """Resize an id map or a binary mask by nearest neighbour."""
    if array.dtype == bool:
        return resize_nearest(array.astype(np.uint8), size).view(bool)
    return _resize(array, size, cv2.INTER_NEAREST_EXACT)  # INTER_NEAREST would shift by half a pixel


def _resize(array: Array, size: tuple[int, ...], interpolation: int) -> Array:
    return array if array.shape[:2] == size else cv2.resize(array, size[::-1], interpolation=interpolation)


def resize_fast(image: Image, size: tuple[int, int]) -> Image:
    """Return an image at ``size``: halved while it is twice as large, then resized bilinearly.

    The result is close to area averaging, for which OpenCV takes five times as long.
    """
    return np.asarray(cv2.resize(halved(image, size), size[::-1], interpolation=cv2.INTER_LINEAR), np.uint8)


def halved(image: Image, size: tuple[int, int]) -> Image:
    """Halve an image for as long as it stays at least as large as ``size``."""
    while image.shape[0] >= 2 * size[0] and image.shape[1] >= 2 * size[1]:
        half = (image.shape[1] // 2, image.shape[0] // 2)
        image = np.asarray(cv2.resize(image, half, interpolation=cv2.INTER_LINEAR), np.uint8)  # means of 2 x 2 pixels
    return image


def scaled_size(height: int, width: int, max_side: int | None) -> tuple[int, int]:
    """Return (height, width) shrunk so that the longer side is at most ``max_side``."""
    longest = max(height, width)
    if max_side is None or longest <= max_side:
        return height, width
    return max(1, round(height * max_side / longest)), max(1, round(width * max_side / longest))


def downscale(image: Image, max_side_px: int | None) -> Image:
    """Return the image with a longer side of at most ``max_side_px``, by area averaging."""
    return resize_area(image, scaled_size(image.shape[0], image.shape[1], max_side_px))
