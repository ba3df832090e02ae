"""Estimates changes of light that cover only a part of the view, such as a cloud's shadow or a lamp."""

from __future__ import annotations

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.resize import resize_linear

GRID = (..., slice(3, None, 8), slice(3, None, 8))
"""The pixels from which light and contrast are estimated."""

_WINDOW = 11  # in grid points. An object that fills less than half of it is not taken for light
_STEP = 0.005  # OpenCV's large median filters need 8 bits, so the logarithms are quantised
_BLACK = np.float32(4)  # grey levels that are added before the logarithm, which limits the noise of dark pixels
_MIN_CHANGE = 0.035  # waves and foliage change the local median by less
_MIN_FRACTION = 0.12  # of the view; a smaller change may be the shadow of an object


def local_light(
    change: Float[np.ndarray, "h w"], is_background: Bool[np.ndarray, "h w"]
) -> Float[np.ndarray, "h w"] | None:
    """Return the smooth part of a change in log brightness on ``GRID``, by a median filter; None if it has none.

    ``change`` has a median of 0. Objects are replaced by a chequerboard of extreme values, which a median ignores.
    """
    if (is_background & (np.abs(change) > _MIN_CHANGE)).mean() < _MIN_FRACTION:
        return None
    extremes = 255 * (np.indices(change.shape).sum(0) % 2)
    steps = np.where(is_background, np.clip(change / _STEP + 128.5, 0, 255), extremes).astype(np.uint8)
    median = cv2.medianBlur(np.pad(steps, _WINDOW, "reflect"), _WINDOW)[_WINDOW:-_WINDOW, _WINDOW:-_WINDOW]
    is_known = cv2.blur(is_background.astype(np.float32), (_WINDOW, _WINDOW)) > 0.4
    light = (median - np.float32(128)) * _STEP * is_known
    if (is_background & (np.abs(light) > _MIN_CHANGE)).mean() < _MIN_FRACTION:
        return None
    return np.asarray(cv2.blur(light, (5, 5)), np.float32)


def in_one_light(
    frames: UInt8[np.ndarray, "n H W 3"], objects: Bool[np.ndarray, "n H W"]
) -> UInt8[np.ndarray, "n H W 3"]:
    """Return aligned frames in the light of the first, if it changes locally. Their median then has no seams."""
    levels = np.log(np.moveaxis(frames, -1, 0)[GRID].mean(0, np.float32) + _BLACK)
    exposures = np.median(levels - levels[0], (1, 2), keepdims=True)
    lights = list(map(local_light, levels - levels[0] - exposures, ~(objects[GRID] | objects[0][GRID])))
    if all(light is None for light in lights):
        return frames
    relit = np.empty_like(frames)
    for index, (exposure, light) in enumerate(zip(exposures, lights, strict=True)):
        gain = resize_linear(np.exp(-exposure if light is None else -exposure - light), objects.shape[1:])
        relit[index] = np.rint((frames[index] + _BLACK) * gain[..., None] - _BLACK).clip(0, 255)
    return relit
