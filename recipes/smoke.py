"""Draws smoke behind the objects of a frame. Footage has too little of it for a head to learn that it is no object."""

from __future__ import annotations

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.shapes import Image

_NUM_OCTAVES = 6
_PERSISTENCE = 0.55  # the amplitude of an octave, relative to the previous one


def with_smoke(rng: np.random.Generator, image: Image, foreground: Float[np.ndarray, "h w"]) -> Image:
    """Return the image with one white or grey cloud, which leaves the foreground visible."""
    size = foreground.shape
    centre = rng.uniform(0.2, 0.8, 2) * size
    radii = rng.uniform(0.1, 0.35, 2) * size
    distance = np.linalg.norm((np.dstack(list(np.indices(size))) - centre) / radii, axis=2)
    density = rng.uniform(1, 3) * (1.2 - distance + 0.3 * _fractal_noise(rng, size, 4))
    opacity = density.clip(0, 1) * rng.uniform(0.7, 1) * (1 - cv2.GaussianBlur(foreground, (0, 0), 1.5))
    colour = rng.normal(rng.uniform(130, 250), 8, 3) * (1 + 0.07 * _fractal_noise(rng, size, 6))[..., None]
    return np.asarray((image + opacity[..., None] * (colour - image)).clip(0, 255), np.uint8)


def _fractal_noise(rng: np.random.Generator, size: tuple[int, ...], num_rows: int) -> Float[np.ndarray, "h w"]:
    """Return a sum of octaves of smooth noise, the first of which has ``num_rows`` random values along a column."""
    noise = np.zeros(size, np.float32)
    for octave in range(_NUM_OCTAVES):
        rows = num_rows * 2**octave
        values = rng.standard_normal((rows, 1 + rows * size[1] // size[0]), np.float32)
        noise += _PERSISTENCE**octave * cv2.resize(values, size[::-1], interpolation=cv2.INTER_CUBIC)
    return noise
