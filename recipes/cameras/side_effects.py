"""What figures change around themselves without being part of their masks: shadows, reflections and wakes."""

from __future__ import annotations

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from recipes.cameras.figures import Figure
from recipes.cameras.noise import SIZE, MovingNoise, coloured, log_uniform
from recipes.sprites import Array


class SideEffects:
    """The random light and ground of one scene. Only a scene with water has wakes, and it reflects more often."""

    def __init__(self, rng: np.random.Generator, *, has_water: bool) -> None:
        self._rng = rng
        self._darkness = rng.uniform(0.1, 0.9) * (rng.random() < 0.8)
        self._darkness_beneath = rng.uniform(0.3, 0.85)
        if rng.random() < 0.04:  # headlights
            self._darkness = -rng.uniform(0.3, 1.2)
        self._penumbra_px = log_uniform(rng, 0.4, 4)
        self._skylight = rng.uniform(0, 0.15)
        length = log_uniform(rng, 0.1, 1.4)
        self._sun = np.array([[rng.uniform(1, 1.2), length * rng.normal()], [0, length * rng.normal(0, 0.5)]])
        self._shadow_per_height = rng.normal((0, 0.1), (1, 0.5)) * log_uniform(rng, 0.3, 1.5)
        self._shadow_offset = rng.normal(0, (0.1, 0.03)) * rng.integers(2)
        if rng.random() < 0.25:  # seen from above, or cast on a wall
            self._sun = np.eye(2) * rng.uniform(0.7, 1.05)
            self._shadow_offset = rng.normal(0, (0.25, 0.1))
        self._reflection = log_uniform(rng, 0.08, 0.55, 0.6 if has_water else 0.2)
        self._wake = log_uniform(rng, 30, 140, 0.5 if has_water else 0.0)

    def draw(self, image: Array, figures: list[Figure], index: int) -> tuple[Array, Bool[np.ndarray, "h w"]]:
        """Add shadows, reflections and wakes, and return where the shadows are."""
        shadow, beneath, wake = np.zeros((3, *SIZE), np.uint8)
        for figure in figures:
            if figure.solid:
                ground = figure.feet[index] + figure.solid.ground_px @ figure.shapes[index].T
                cast = ground + figure.solid.heights_px[:, None] * self._shadow_per_height
                _fill_hull(beneath, ground[:4])
                _fill_hull(shadow, np.concatenate([ground, cast]) if self._darkness else ground)
            elif self._darkness and (placed := figure.placed(index, self._sun, self._shadow_offset)):
                np.maximum(shadow[placed[0]], placed[1][..., 3], out=shadow[placed[0]])
            if self._reflection and (placed := figure.placed(index, np.diag([1, -0.9]))):
                faint = np.asarray(cv2.blur(placed[1], (3, 7)), np.float32) * self._reflection
                faint *= np.linspace(1, 0.3, len(faint), dtype=np.float32)[:, None, None]
                image[placed[0]] += faint[..., :3] - image[placed[0]] * coloured(faint[..., 3] / 255)
            if self._wake:
                bow, stern = figure.feet[[index, max(0, index - 15)]].astype(int).tolist()
                cv2.line(wake, bow, stern, (255,), 1 + figure.look(0).shape[0] // 8)
        if self._wake:
            foam = cv2.blur(wake, (5, 5)) * (1 + 0.6 * MovingNoise(self._rng, 2, flatness=2)())
            image = image + coloured(foam * (self._wake / 255))
        if self._darkness:
            soft = cv2.GaussianBlur(shadow, (0, 0), self._penumbra_px) * np.float32(self._darkness / 255)
            image = image * cv2.merge([1 - soft, 1 - soft * (1 - self._skylight / 2), 1 - soft * (1 - self._skylight)])
        if beneath.any():
            image = image * coloured(1 - cv2.GaussianBlur(beneath, (0, 0), 1.2) * (self._darkness_beneath / 255))
        return image, shadow > 127


def _fill_hull(canvas: UInt8[np.ndarray, "h w"], points: Float[np.ndarray, "n 2"]) -> None:
    cv2.fillConvexPoly(canvas, cv2.convexHull((16 * points).astype(np.int32)), (255,), cv2.LINE_AA, 4)
