"""The size of a rendered frame, and the random numbers and noise fields that all effects draw."""

from __future__ import annotations

from functools import cache

import cv2
import numpy as np

from recipes.sprites import Array

SIZE = ROWS, COLUMNS = 128, 160
GRID = np.dstack(list(np.indices(SIZE, np.float32)[::-1]))
"""Column and row of every pixel."""

_SIDE = 512
_BLURS_PX = (0.0, 0.8, 1.5, 3.0, 6.0, 12.0, 24.0)


def log_uniform(rng: np.random.Generator, low: float, high: float, probability: float = 1.0) -> float:
    """Return a number from ``low`` to ``high`` with this probability, and otherwise 0."""
    return float(np.exp(rng.uniform(np.log(low), np.log(high)))) if rng.random() < probability else 0.0


def coloured(plane: np.ndarray) -> Array:
    """Repeat [h, w] for three colours, which is several times as fast as broadcasting."""
    return np.asarray(cv2.cvtColor(np.asarray(plane, np.float32), cv2.COLOR_GRAY2RGB))


def random_region(rng: np.random.Generator) -> Array:
    """Return a soft mask [h, w]: patches, one side of a line, or everything."""
    field = MovingNoise(rng, 6)() if rng.random() < 0.6 else (GRID[..., 1] - ROWS / 2) * rng.choice([-0.05, 0.05])
    return np.asarray(np.clip(3 * (field + rng.normal(0.5, 1.2)), 0, 1), np.float32)


@cache
def _field(scale: int) -> Array:
    noise = np.random.default_rng(scale).standard_normal((_SIDE, _SIDE), np.float32)
    if _BLURS_PX[scale]:
        noise = cv2.GaussianBlur(np.pad(noise, 96, "wrap"), (0, 0), _BLURS_PX[scale])[96:-96, 96:-96]
    return np.tile((noise - noise.mean()) / (noise.std() * 2**0.5), (2, 2))


class MovingNoise:
    """Smooth noise of unit variance that evolves in time: two layers that slide over each other.

    Args:
        rng: draws the layers' positions and velocities.
        scale: from 0, white noise, to 6, blobs of about 80 pixels.
        speed_px: of the layers relative to each other, per second.
        flatness: the factor, at most 4, by which blobs are wider than tall.
        drift_px: their common speed, per second.
    """

    def __init__(
        self, rng: np.random.Generator, scale: int, speed_px: float = 0.0, flatness: int = 1, drift_px: float = 0.0
    ) -> None:
        self._field = _field(scale)
        self._flatness = flatness
        self._origins = rng.uniform(0, _SIDE, (2, 2))
        self._velocities = rng.normal(0, speed_px, (2, 2)) + rng.normal(0, drift_px, 2)

    def __call__(self, seconds: float = 0.0) -> Array:
        """Return the noise [h, w] at a time."""
        corners = ((self._origins + seconds * self._velocities) % _SIDE).astype(int)
        step = self._flatness
        first, second = (self._field[y : y + ROWS * step : step, x : x + COLUMNS] for y, x in corners)
        return first + second
