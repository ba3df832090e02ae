"""Errors that are injected into the network's feedback during training, so that it learns to recover from them.

Repeating the last mask is nearly always right, and the plate learns nothing under a mask. Without these errors, a
false object sustained itself for minutes.
"""

from __future__ import annotations

import numpy as np
from jaxtyping import Float

from recipes.cameras.noise import SIZE, MovingNoise

# probabilities that an error begins
_AT_START = 0.35
_PER_FRAME = 0.09


class Disturbances:
    """Adds false regions and trails to the masks of one scene, and removes true regions, each for a few frames."""

    def __init__(self, rng: np.random.Generator) -> None:
        self._rng = rng
        self._frames_left = 0
        self._kind = "false"
        self._region = np.zeros(SIZE, np.float32)
        if rng.random() < _AT_START:
            self._begin()

    def __call__(self, probability: Float[np.ndarray, "H W"]) -> Float[np.ndarray, "H W"]:
        """Return the mask that the background model gets in place of the network's."""
        if not self._frames_left:
            if self._rng.random() < _PER_FRAME:
                self._begin()
            return probability
        self._frames_left -= 1
        if self._kind == "missed":
            return probability * (1 - self._region)
        if self._kind == "trail":
            np.maximum(self._region, probability, out=self._region)
        return np.maximum(probability, self._region)

    def _begin(self) -> None:
        rng = self._rng
        self._kind = str(rng.choice(["false", "trail", "missed"], p=(0.5, 0.2, 0.3)))
        self._frames_left = int(rng.integers(1, rng.choice([3, 12])))
        level = {"false": rng.uniform(0.3, 1.8), "trail": 9.0, "missed": rng.uniform(-1.5, 0.5)}[self._kind]
        field = MovingNoise(rng, int(rng.integers(4, 7)), flatness=int(rng.integers(1, 3)))()
        self._region = np.clip(rng.uniform(5, 40) * (field - level), 0, 1).astype(np.float32)
