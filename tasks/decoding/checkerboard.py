"""Composites transparent frames over a checkerboard, as image viewers do."""

from __future__ import annotations

import cv2
import numpy as np
from numpy.typing import NDArray

_GREYS = (128, 224, 32)  # mean grey levels of the possible boards, the preferred one first
_AMPLITUDE = 16  # the squares lie this far above and below the mean
_SQUARES_PER_SIDE = 32
_SIMILAR_LEVELS = 50  # grey levels within which a pixel is hard to tell from the board
_NEGLIGIBLE = 0.2  # a smaller hidden fraction of the figure is no reason to leave the preferred board


class Checkerboard:
    """The background of one clip. Its static texture also anchors optical flow, which a solid colour would not.

    Any fixed board hides figures of its own brightness, so the first frame with visible pixels selects a grey, light
    or dark one. The choice is then kept, so that the background does not flicker.
    """

    def __init__(self) -> None:
        self._grey: int | None = None

    def composite(self, image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> NDArray[np.uint8]:
        """Return RGB [H, W, 3] with straight alpha [H, W] over the board."""
        image = np.ascontiguousarray(image)
        if alpha.min() == 255:
            return image
        if self._grey is None and alpha.any():
            self._grey = _contrasting_grey(image, alpha)
        side = max(2, max(alpha.shape) // _SQUARES_PER_SIDE)
        rows, columns = ((np.arange(length) // side % 2).astype(np.uint8) for length in alpha.shape)
        board = (self._grey or _GREYS[0]) - _AMPLITUDE + 2 * _AMPLITUDE * (rows[:, None] ^ columns)
        opacity = alpha / np.float32(255)
        return np.asarray(cv2.blendLinear(image, np.dstack([board] * 3), opacity, 1 - opacity), np.uint8)


def _contrasting_grey(image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> int:
    histogram = np.bincount(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).ravel(), alpha.ravel(), minlength=256)

    def hidden_fraction(grey: int) -> float:
        similarity = np.exp(-(((np.arange(256) - grey) / _SIMILAR_LEVELS) ** 2))
        return max(_NEGLIGIBLE, float(np.average(similarity, weights=histogram)))

    return min(_GREYS, key=hidden_fraction)


# The backgrounds that the decoder process puts behind transparency.


class WatchedBoard(Checkerboard):
    """A checkerboard that tells whether any frame so far has had transparency."""

    is_visible = False

    def composite(self, image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> NDArray[np.uint8]:
        """Return RGB [H, W, 3] with straight alpha [H, W] over the board."""
        self.is_visible = self.is_visible or bool(alpha.min() < 255)
        return super().composite(image, alpha)


class NoBoard(WatchedBoard):
    """Leaves the transparency as it is, for cut-outs."""

    def composite(self, image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> NDArray[np.uint8]:
        """Return RGBA [H, W, 4]."""
        return np.dstack([image, alpha])
