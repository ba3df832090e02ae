"""Soft regions that travel with a figure without being part of it: smoke, dust or spray, and diffuse shade."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import cv2
import numpy as np

from recipes.cameras.figures import Figure
from recipes.cameras.noise import SIZE, MovingNoise, coloured, log_uniform
from recipes.sprites import Array

FigureEffect = Callable[[Array, Sequence[Figure], int], Array]
"""Changes the background, given the figures and the frame's index."""

_MAX_PLUMES = 8
_AGES = np.linspace(1, 0, 9)  # of the puffs of a plume, as fractions of its lifetime


def plumes(rng: np.random.Generator, frame_rate: float) -> FigureEffect | None:
    """Figures leave puffs on their paths, which rise, grow and fade."""
    if rng.random() > 0.3:
        return None
    lifetime_frames = log_uniform(rng, 8, 60)
    radii = rng.uniform(0.3, 0.8) + _AGES * rng.uniform(0, 0.8)  # lengths are in figure sizes
    offsets = rng.normal((0, -0.3), 0.15) + _AGES[:, None] * rng.normal((0, -0.3), (0.5, 0.25))
    levels = 255 * (1 - _AGES * rng.uniform(0.2, 0.9))
    blur_px = log_uniform(rng, 1.5, 7)
    sharpness = log_uniform(rng, 0.9, 3.5)
    opacity = rng.uniform(0.6, 1)
    billows = MovingNoise(rng, int(rng.integers(3, 6)), log_uniform(rng, 3, 40))
    roughness = rng.uniform(0.05, 0.35)
    shading = log_uniform(rng, 0.01, 0.07)
    colour = rng.choice([rng.uniform(170, 255), rng.uniform(40, 200)], p=(0.75, 0.25)) * (
        1 + rng.normal(0, 0.06) * np.array([1, 0, -1])
    )

    def draw(image: Array, figures: Sequence[Figure], index: int) -> Array:
        canvas = np.zeros(SIZE, np.uint8)
        births = np.round(index - _AGES * lifetime_frames).astype(int)
        for figure in (each for each in figures[:_MAX_PLUMES] if each.has_moved[index]):
            size_px = np.sqrt(np.prod(figure.look(0).shape[:2]))
            before_start = np.minimum(births, 0)[:, None] * (figure.feet[1] - figure.feet[0])
            centres = figure.feet[np.maximum(births, 0)] + before_start + size_px * offsets
            for centre, radius, level in zip(centres.astype(int).tolist(), radii, levels, strict=True):
                cv2.circle(canvas, centre, round(radius * size_px), (level,), -1)
        noise = billows(index / frame_rate)
        amount = cv2.GaussianBlur(canvas * np.float32(1 / 255), (0, 0), blur_px) * (1 + roughness * noise)
        density = np.clip(sharpness * (amount - 0.1), 0, opacity)
        return image + coloured(density) * (coloured(1 + shading * noise) * colour.astype(np.float32) - image)

    return draw


def diffuse_shade(rng: np.random.Generator) -> FigureEffect | None:
    """Figures block the light of a wide source, which darkens the walls and the floor far around them."""
    if rng.random() > 0.3:
        return None
    projection = np.diag(rng.uniform(0.8, 1.8, 2))
    offset = rng.normal((0, 0.15), (0.4, 0.2))
    width_px = 1 + 2 * int(log_uniform(rng, 3, 20))
    depth = log_uniform(rng, 0.04, 0.4) * rng.choice([1, -0.5], p=(0.85, 0.15))

    def draw(image: Array, figures: Sequence[Figure], index: int) -> Array:
        shade = np.zeros(SIZE, np.uint8)
        for box, pixels in filter(None, (each.placed(index, projection, offset) for each in figures)):
            np.maximum(shade[box], pixels[..., 3], out=shade[box])
        return image * coloured(1 - cv2.stackBlur(shade * np.float32(depth / 255), (width_px, width_px)))

    return draw
