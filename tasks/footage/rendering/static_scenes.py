"""Synthetic footage of a static camera, with exact masks: small figures composited onto a photograph.

The scenes contain what misleads background subtraction and is not foreground: cast shadows, reflections, wakes, swaying
foliage, water, precipitation, changing light, camera jitter, sensor noise and compression.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.footage.rendering.sprites import Array, Sprite, fill, random_sprite

SIDE_PX = 128
_NOISE_SIDE = 384
_NOISE_SCALES = (0.0, 0.8, 1.5, 3.0, 6.0, 12.0, 24.0)  # standard deviations of the blur, in pixels
_MIRROR = np.array([[1, 0], [0, -0.8]], np.float32)
_GRID = np.dstack(list(np.indices((SIDE_PX, SIDE_PX), np.float32)[::-1]))


@dataclass(frozen=True, kw_only=True, eq=False)
class StaticFrame:
    """One frame. ``ids`` holds each figure's number from 1, and ``side_effects`` marks their shadows and wakes."""

    image: NDArray[np.uint8]
    ids: NDArray[np.uint8]
    side_effects: NDArray[np.bool_]


@cache
def _noise_field(scale: int) -> Array:
    noise = np.random.default_rng(scale).standard_normal((_NOISE_SIDE, _NOISE_SIDE), np.float32)
    if _NOISE_SCALES[scale]:
        noise = cv2.GaussianBlur(np.pad(noise, 96, "wrap"), (0, 0), _NOISE_SCALES[scale])[96:-96, 96:-96]
    return np.tile((noise - noise.mean()) / noise.std(), (2, 2))


class MovingNoise:
    """Smooth noise of unit variance that evolves in time: two layers that slide over each other."""

    def __init__(self, rng: np.random.Generator, scale: int, speed_px: float = 0.0, stretch: int = 1) -> None:
        self._field, self._stretch = _noise_field(scale), stretch
        self._origins, self._velocities = rng.uniform(0, _NOISE_SIDE, (2, 2)), rng.normal(0, speed_px, (2, 2))

    def __call__(self, time: float = 0.0) -> Array:
        """Return the noise [h, w] at a time."""
        corners = ((self._origins + time * self._velocities) % _NOISE_SIDE).astype(int)
        first, second = (
            self._field[top : top + SIDE_PX * self._stretch : self._stretch, left : left + SIDE_PX]
            for top, left in corners
        )
        return (first + second) * np.float32(0.707)


def _crop(rng: np.random.Generator, photos: Sequence[NDArray[np.uint8]]) -> Array:
    photo = photos[int(rng.integers(len(photos)))]
    side = min(int(SIDE_PX * rng.uniform(0.7, 2.5)), *photo.shape[:2])
    top, left = (rng.integers(length - side + 1) for length in photo.shape[:2])
    crop = cv2.resize(photo[top : top + side, left : left + side], (SIDE_PX, SIDE_PX), interpolation=cv2.INTER_AREA)
    return crop.astype(np.float32)


class _Foliage:
    """Clumps of leaves that the wind swings, in front of the photograph or of a bright sky."""

    def __init__(self, rng: np.random.Generator, region: Array) -> None:
        density = MovingNoise(rng, int(rng.integers(1, 4)))() + 0.7 * MovingNoise(rng, 4)() + rng.normal(0, 0.5)
        alpha = np.clip(4 * (density - 3 * (1 - region)), 0, 1)[..., None]
        colours = rng.uniform(20, 130) + rng.normal(0, 18, 3) + rng.uniform(10, 45) * MovingNoise(rng, 1)()[..., None]
        self._leaves = np.dstack([colours * alpha, alpha]).astype(np.float32)
        self._sky = (region > 0.5)[..., None] * np.float32(rng.random() < 0.5)
        self._wind, self._swing_px = (
            [MovingNoise(rng, int(rng.integers(4, 7)), 150) for _ in range(2)],
            rng.uniform(1, 7),
        )

    def draw(self, image: Array, time: float) -> Array:
        grid = _GRID + cv2.merge([noise(time) * self._swing_px for noise in self._wind])
        leaves = cv2.remap(self._leaves, grid, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT)
        return np.asarray((image + self._sky * (235 - image)) * (1 - leaves[..., 3:]) + leaves[..., :3], np.float32)


class StaticScene:
    """A random scene of ``SIDE_PX`` square. ``photos`` are RGB images that provide backgrounds and textures."""

    def __init__(self, seed: int, photos: Sequence[NDArray[np.uint8]]) -> None:
        rng = self._rng = np.random.default_rng(seed)

        def sometimes(probability: float, low: float, high: float) -> float:
            return float(np.exp(rng.uniform(np.log(low), np.log(high)))) if rng.random() < probability else 0.0

        def region() -> Array:
            return np.clip(3 * (MovingNoise(rng, 6)() + rng.normal(0.3, 1.0)), 0, 1).astype(np.float32)

        ground = _crop(rng, photos)
        self._ground = (ground - ground.mean()) * rng.uniform(0.5, 1.3) + ground.mean() + rng.uniform(-20, 40)
        self._sway_px, self._sway_region = sometimes(0.3, 0.4, 4), region()
        self._sway = [MovingNoise(rng, int(rng.integers(3, 6)), 80) for _ in range(2)]
        self._water, self._water_region = sometimes(0.33, 5, 50), region()
        self._waves = [MovingNoise(rng, int(rng.integers(*r)), 150, int(rng.integers(1, 4))) for r in ((1, 4), (3, 7))]
        self._glitter, self._swell = rng.random() < 0.4, rng.uniform(0, 1)
        if self._water and rng.random() < 0.6:
            calm = self._water_region[..., None] * rng.uniform(0.6, 1)
            self._ground += calm * (rng.uniform(50, 190) - self._ground)
        self._light, self._clouds = sometimes(0.4, 0.01, 0.1), MovingNoise(rng, 6, 40)
        self._exposure, self._jitter_px = rng.normal(0, 0.08), sometimes(0.4, 0.05, 0.7)
        self._drift_px = rng.normal(0, 1, 2) * sometimes(0.15, 0.5, 12)
        self._darkness, self._penumbra_px = rng.uniform(0.15, 0.93) * (rng.random() < 0.85), rng.uniform(0.4, 2.5)
        self._sun = np.array([[rng.uniform(1, 1.2), rng.normal(0, 0.6)], [0, rng.normal(0, 0.3)]], np.float32)
        self._shadow_offset = rng.normal((0, 0.02), (0.13, 0.04))
        self._reflection, self._wake = sometimes(0.2, 0.08, 0.4), sometimes(0.7 * bool(self._water), 30, 160)
        self._num_drops, self._noise = int(sometimes(0.08, 5, 60)), sometimes(1, 0.4, 7)
        self._blur_px, self._quality = rng.uniform(0.4, 1.3), int(rng.uniform(25, 100))
        self._sharpening, self._smear_px = sometimes(0.35, 0.3, 1.5), sometimes(0.5, 0.3, 1.5)
        self._contrast, self._is_grey = 1 - sometimes(0.35, 0.15, 0.8), rng.random() < 0.25
        self._occluder = MovingNoise(rng, int(rng.integers(3, 7)))() > (1.0 if rng.random() < 0.15 else 9.0)
        self._foliage = _Foliage(rng, region()) if rng.random() < 0.2 else None
        self.sprites = self._random_sprites(photos)

    def _random_sprites(self, photos: Sequence[NDArray[np.uint8]]) -> list[Sprite]:
        rng = self._rng
        size, kind = np.exp(rng.uniform(np.log(7), np.log(120))), int(rng.choice(3, p=(0.45, 0.35, 0.2)))
        count = 0 if rng.random() < 0.08 else int(rng.integers(1, 2 + min(12, 200 // size)))
        kinds = [kind if rng.random() < 0.8 else int(rng.integers(3)) for _ in range(count)]
        return [random_sprite(rng, SIDE_PX, size * rng.lognormal(0, 0.3), _crop(rng, photos), kind=k) for k in kinds]

    def frame(self, time: float) -> StaticFrame:
        """Render the scene at a time from 0 to 1."""
        image = self._background(time)
        order = sorted(enumerate(self.sprites, 1), key=lambda item: item[1].place(time)[0][1])
        side_effects = self._draw_side_effects(image, time)
        large, ids = np.zeros((2 * SIDE_PX, 2 * SIDE_PX, 4), np.uint8), np.zeros((2 * SIDE_PX, 2 * SIDE_PX), np.uint8)
        for number, sprite in order:  # drawn at twice the size, for antialiasing
            for polygon, colour in sprite.polygons(time):
                fill(large, 2 * polygon, (*sprite.colours[colour].tolist(), 255))
                fill(ids, 2 * polygon, (number,))
        figures = cv2.resize(large, (SIDE_PX, SIDE_PX), interpolation=cv2.INTER_AREA).astype(np.float32)
        figures[self._occluder] = 0
        ids = cv2.dilate(ids, np.ones((2, 2), np.uint8))[1::2, 1::2] * (figures[..., 3] > 160)
        image = image * (1 - figures[..., 3:] / 255) + figures[..., :3]
        for number, sprite in order:
            (rows, columns), (left, top) = np.nonzero(ids == number), sprite.place(time)[0].astype(int)
            image[rows, columns] += sprite.texture[(rows - top - 1) % SIDE_PX, (columns - left + 64) % SIDE_PX]
        return StaticFrame(image=self._record(image, time), ids=ids, side_effects=side_effects)

    def _background(self, time: float) -> Array:
        shift = (self._rng.normal(0, self._jitter_px, 2) + time * self._drift_px).astype(np.float32)
        grid = _GRID + shift
        if self._sway_px:
            grid += cv2.merge([noise(time) * self._sway_region * self._sway_px for noise in self._sway])
        image = cv2.remap(self._ground.astype(np.float32), grid, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT)
        if self._water:
            ripples, swell = (noise(time) for noise in self._waves)
            waves = (1 - self._swell) * ripples + self._swell * swell
            waves = 0.4 * waves + 4 * np.maximum(waves - 0.7, 0) if self._glitter else waves
            image += (self._water * waves * self._water_region)[..., None]
        return np.asarray(self._foliage.draw(image, time) if self._foliage else image, np.float32)

    def _draw_side_effects(self, image: Array, time: float) -> NDArray[np.bool_]:
        """Add shadows, reflections and wakes to ``image``, and return where shadows and wakes are."""
        shadow, wake = np.zeros((2, SIDE_PX, SIDE_PX), np.uint8)
        mirror = np.zeros((SIDE_PX, SIDE_PX, 4), np.uint8)
        for sprite in self.sprites:
            base, size, _ = sprite.place(time)
            for polygon, _ in sprite.polygons(time, self._sun) if self._darkness else ():
                fill(shadow, polygon + (16 * size * self._shadow_offset).astype(np.int32), (255,))
            for polygon, colour in sprite.polygons(time, _MIRROR) if self._reflection else ():
                fill(mirror, polygon, (*sprite.colours[colour].tolist(), 255))
            if self._wake:
                bow, stern = (tuple(end.astype(int).tolist()) for end in (base, sprite.place(time - 0.5)[0]))
                cv2.line(wake, bow, stern, (255,), max(1, round(size / 8)))
        if self._reflection:
            faint = cv2.GaussianBlur(mirror, (0, 0), 1.5).astype(np.float32)
            image += self._reflection * (faint[..., :3] - image * faint[..., 3:] / 255)
        if self._wake:
            foam = cv2.GaussianBlur(wake, (0, 0), 1.5) / np.float32(255) * (1 + 0.6 * self._waves[0](time))
            image += (self._wake * foam)[..., None]
        if self._darkness:
            image *= (
                1 - np.float32(self._darkness / 255) * cv2.GaussianBlur(shadow, (0, 0), self._penumbra_px)[..., None]
            )
        return (shadow | wake) > 0

    def _record(self, image: Array, time: float) -> NDArray[np.uint8]:
        """Apply light, precipitation, haze, optics, sensor noise and JPEG compression."""
        rng = self._rng
        image = image * (1 + self._exposure * (time - 0.5) + self._light * self._clouds(time))[..., None]
        for left, top, length in rng.integers(0, (SIDE_PX, SIDE_PX, 9), (self._num_drops, 3)):
            image[top : top + length + 1, left : left + 1 + (length < 2)] += rng.uniform(20, 90)
        image = cv2.GaussianBlur(
            170 + self._contrast * (image - 170), (0, 0), self._blur_px + self._smear_px / 2, None, self._blur_px
        )
        if self._sharpening:  # many cameras do this, which puts a halo around objects
            image = cv2.addWeighted(image, 1 + self._sharpening, cv2.blur(image, (5, 5)), -self._sharpening, 0)
        image += (self._noise * MovingNoise(rng, int(rng.integers(2)))())[..., None]
        levels = image.clip(0, 255).astype(np.uint8)
        levels = cv2.cvtColor(levels, cv2.COLOR_RGB2GRAY) if self._is_grey else levels
        jpeg = cv2.imencode(".jpg", levels, [cv2.IMWRITE_JPEG_QUALITY, self._quality])[1]
        return np.asarray(cv2.imdecode(jpeg, cv2.IMREAD_COLOR), np.uint8)
