"""Haze, murk and dusk: objects are faint, whereas near plants, specks and moving light are not."""

from __future__ import annotations

import cv2
import numpy as np
from jaxtyping import UInt8

from recipes.cameras.effects import Effect
from recipes.cameras.noise import COLUMNS, GRID, ROWS, SIZE, MovingNoise, coloured, log_uniform, random_region
from recipes.sprites import Array

_SUBPIXEL_BITS = 4
_CONTRAST_LEVELS = (6.0, 45.0)  # of a figure against what surrounds it
_SURROUNDINGS_PX = (61, 61)
_FLICKER_PX = (21, 21)
_OVER_FLICKER = 2.5
_SMALL_PX = 150  # a figure of a smaller area needs more contrast


class LowVisibility:
    """A medium between the camera and the scene, by Koschmieder's model: the farther, the more of its own colour.

    Attributes:
        behind: the effects on the background, in order.
        before: those on the figures too.
        specks: what drifts before the lens, if anything does.
    """

    def __init__(self, rng: np.random.Generator) -> None:
        self._rng = rng
        self._contrast = log_uniform(rng, *_CONTRAST_LEVELS)
        self._contrasts: dict[int, float] = {}
        self._flicker = np.zeros(SIZE, np.float32)
        tint = np.exp(rng.normal(0, rng.choice([0.05, 0.25, 0.5]), 3))
        colour = (rng.uniform(35, 190) * tint / tint.max()).astype(np.float32)
        near = _near_region(rng) * (rng.random() < 0.9)
        self._absorption = (tint / tint.max()) ** rng.uniform(-0.3, 0.8)
        transmission = near * log_uniform(rng, 0.15, 1.0) + (1 - near) * log_uniform(rng, 0.02, 0.3, 0.7)
        transmissions = np.minimum(coloured(transmission) * self._absorption, 1).astype(np.float32)
        shading = 1 + (GRID - (COLUMNS / 2, ROWS / 2)) @ rng.normal(0, (0.0007, 0.0015))
        airlight = coloured(shading) * colour * (1 - transmissions)
        scenery = [_dappled_light(rng, near), _current(rng, near), _stalks(rng, colour)]
        self.behind: list[Effect] = [lambda image, _: image * transmissions + airlight, *filter(None, scenery)]
        self.before: list[Effect] = [*filter(None, [_light_shafts(rng)])]
        self.specks = _specks(rng)

    def measure_flicker(self, first: Array, second: Array) -> None:
        """Take the background at two times. Figures must stand out against its change."""
        self._flicker = np.asarray(cv2.blur(np.abs(first - second).max(2), _FLICKER_PX), np.float32)

    def faded(self, number: int, pixels: UInt8[np.ndarray, "h w 4"], box: tuple[slice, slice], image: Array) -> Array:
        """Return the premultiplied colours of a figure in a box of the image.

        It stays visible, since a label on what no frame shows would teach a network to guess.
        """
        alpha = pixels[..., 3] / np.float32(255)
        surroundings = coloured(alpha) * np.asarray(cv2.blur(image, _SURROUNDINGS_PX)[box], np.float32)
        difference = (pixels[..., :3] - surroundings) * self._absorption.astype(np.float32)
        area_px = alpha.sum() + 1
        own = self._contrasts.setdefault(number, self._contrast * self._rng.lognormal(0, 0.4))
        visible = max(_CONTRAST_LEVELS[0], _OVER_FLICKER * self._flicker[box].mean()) * (1 + _SMALL_PX / area_px) ** 0.5
        contrast = np.abs(difference).max(2).sum() / area_px + 1e-3
        return np.asarray(surroundings + min(1, max(own, visible) / contrast) * difference, np.float32)


def undergrowth(rng: np.random.Generator, colour: Array) -> list[Effect]:
    """Return what moves among plants of about this colour, in clear air or water too. All of it stays in its place."""
    near = _near_region(rng)
    return [*filter(None, [_tufts(rng), _current(rng, near), _dappled_light(rng, near), _stalks(rng, colour)])]


def _tufts(rng: np.random.Generator) -> Effect:
    """Small patches of the scene swing on their own, and stretch what surrounds them."""
    fields = np.zeros((3, *SIZE, 2), np.float32)
    for number in range(int(log_uniform(rng, 2, 30))):
        radii_px = log_uniform(rng, 3, 14) * np.array([1, rng.uniform(1, 2.5)])
        nearness = np.exp(-(np.square((GRID - rng.uniform(0, (COLUMNS, ROWS))) / radii_px).sum(2) ** 2))
        fields[number % len(fields)] += nearness[..., None] * rng.normal(0, (0.4, 0.15)) * radii_px[0]
    pulses = log_uniform(rng, 1, 7) * rng.uniform(0.7, 1.4, len(fields))
    phases = rng.uniform(0, 7, len(fields))

    def draw(image: Array, seconds: float) -> Array:
        grid = GRID + np.tensordot(np.sin(pulses * seconds + phases).astype(np.float32), fields, 1)
        return np.asarray(cv2.remap(image, grid, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT), np.float32)

    return draw


def _near_region(rng: np.random.Generator) -> Array:
    """Return where the scenery is near: up to a soft boundary, or to the ragged outline of bushes."""
    region = np.asarray(cv2.GaussianBlur(random_region(rng), (0, 0), log_uniform(rng, 4, 20)), np.float32)
    if rng.random() < 0.4:
        return region
    ragged = rng.uniform(0.05, 0.25) * MovingNoise(rng, int(rng.integers(2, 5)))()
    return np.asarray(np.clip(log_uniform(rng, 3, 15) * (region - 0.5 + ragged) + 0.5, 0, 1), np.float32)


def _current(rng: np.random.Generator, near: Array) -> Effect | None:
    """What is near bends slowly, and its outline with it."""
    if not (reach_px := log_uniform(rng, 0.7, 5, 0.5)):
        return None
    speed = log_uniform(rng, 3, 50)
    fields = [MovingNoise(rng, int(rng.integers(4, 7)), speed) for _ in range(2)]
    reach = reach_px * np.minimum(1, 3 * cv2.GaussianBlur(near, (0, 0), 5))

    def draw(image: Array, seconds: float) -> Array:
        grid = GRID + cv2.merge([field(seconds) * reach for field in fields])
        return np.asarray(cv2.remap(image, grid, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT), np.float32)

    return draw


def _dappled_light(rng: np.random.Generator, near: Array) -> Effect | None:
    """Light that falls through leaves or waves flickers on what is near."""
    if not (depth := log_uniform(rng, 0.02, 0.25, 0.5)):
        return None
    speed = log_uniform(rng, 20, 300)
    flatness = int(rng.integers(1, 4))
    fine, coarse = (MovingNoise(rng, int(rng.integers(*n)), speed, flatness, speed / 2) for n in ((2, 5), (5, 7)))
    has_ridges = rng.random() < 0.5
    fraction = rng.random()

    def draw(image: Array, seconds: float) -> Array:
        pattern = 1 - 1.3 * np.abs(fine(seconds)) if has_ridges else fine(seconds)
        return image * coloured(np.exp(depth * near * (fraction * pattern + (1 - fraction) * coarse(seconds))))

    return draw


def _light_shafts(rng: np.random.Generator) -> Effect | None:
    """The medium itself is lit unevenly, and that changes."""
    if not (depth := log_uniform(rng, 0.004, 0.04, 0.5)):
        return None
    field = MovingNoise(rng, int(rng.integers(5, 7)), log_uniform(rng, 10, 150))
    colours = (depth * rng.normal(1, 0.2, 3)).astype(np.float32)
    rows = ROWS // int(rng.choice([1, 2, 6]))
    return lambda image, seconds: image * (1 + coloured(cv2.resize(field(seconds)[:rows], SIZE[::-1])) * colours)


def _stalks(rng: np.random.Generator, veil: Array) -> Effect | None:
    """Single blades, twigs or ropes swing about a fixed end."""
    if rng.random() > 0.45:
        return None
    count = int(log_uniform(rng, 1, 25))
    roots = rng.uniform((0, ROWS / 2), (COLUMNS, 1.2 * ROWS), (count, 2))
    lengths = log_uniform(rng, 20, 110) * rng.lognormal(0, 0.3, (count, 1))
    leans = rng.normal(rng.normal(0, 0.3), rng.uniform(0.1, 0.6), (count, 1))
    phases = rng.normal(rng.uniform(0, 7), rng.uniform(0, 2), (count, 1))
    widths = np.maximum(1, log_uniform(rng, 1, 7) * rng.lognormal(0, 0.3, count)).astype(int).tolist()
    swing = log_uniform(rng, 0.02, 0.4)
    pulse = log_uniform(rng, 0.7, 8)
    colour = veil + log_uniform(rng, 0.1, 1) * (rng.uniform(10, 200) * rng.uniform(0.5, 1.2, 3) - veil)
    shades = coloured(np.exp(0.2 * MovingNoise(rng, 3)())) * colour.astype(np.float32)
    turns = int(rng.choice([1, -1], p=(0.8, 0.2)))
    along = np.linspace(0, 1, 6)

    def draw(image: Array, seconds: float) -> Array:
        angles = leans * (0.5 + along) + swing * along * np.sin(pulse * seconds + phases - along)
        steps = np.stack([np.sin(angles), -np.cos(angles)], 2) * (lengths / len(along))[..., None]
        canvas = np.zeros(SIZE, np.uint8)
        for points, width in zip((roots[:, None] + steps.cumsum(1)) * 2**_SUBPIXEL_BITS, widths, strict=True):
            cv2.polylines(canvas, [points.astype(np.int32)], False, (255,), width, cv2.LINE_AA, _SUBPIXEL_BITS)
        return image + coloured(canvas[::turns] / np.float32(255)) * (shades - image)

    return draw


def _specks(rng: np.random.Generator) -> Effect | None:
    """Dust drifts through the view, slower than snow and out of focus."""
    if rng.random() > 0.4:
        return None
    count = int(log_uniform(rng, 3, 80))
    starts = rng.uniform(0, (COLUMNS, ROWS), (count, 2))
    velocities = log_uniform(rng, 4, 120) * rng.normal(rng.normal(0, 1, 2), 0.4, (count, 2))
    radii = (2**_SUBPIXEL_BITS * np.minimum(rng.lognormal(-0.2, 0.6, count), 3)).astype(int).tolist()
    levels = rng.integers(60, 256, count).tolist()
    brightness = log_uniform(rng, 10, 90) / 255
    blur_px = rng.uniform(0.4, 2)

    def draw(image: Array, seconds: float) -> Array:
        canvas = np.zeros(SIZE, np.uint8)
        centres = ((starts + seconds * velocities) % (COLUMNS, ROWS) * 2**_SUBPIXEL_BITS).astype(int).tolist()
        for centre, radius, level in zip(centres, radii, levels, strict=True):
            cv2.circle(canvas, centre, radius, (level,), -1, cv2.LINE_AA, _SUBPIXEL_BITS)
        return image + coloured(cv2.GaussianBlur(canvas * np.float32(brightness), (0, 0), blur_px))

    return draw
