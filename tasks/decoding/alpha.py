"""The backgrounds that the decoder process puts behind transparency."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from tasks.decoding.checkerboard import Checkerboard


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
