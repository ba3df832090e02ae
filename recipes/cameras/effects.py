"""What changes in a scene without being an object. Each function draws an effect, or None if the scene lacks it."""

from __future__ import annotations

from collections.abc import Callable

import cv2
import numpy as np

from recipes.cameras.material import Material
from recipes.cameras.noise import COLUMNS, GRID, ROWS, SIZE, MovingNoise, coloured, log_uniform, random_region
from recipes.sprites import Array

Effect = Callable[[Array, float], Array]
"""Changes an image [h, w, 3] at a time in seconds. It does not write into its argument."""


def _remapped(image: Array, columns: Array, rows: Array) -> Array:
    grid = GRID + cv2.merge([np.asarray(columns, np.float32), np.asarray(rows, np.float32)])
    return np.asarray(cv2.remap(image, grid, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT), np.float32)


def _wind(rng: np.random.Generator, region: Array) -> Effect:
    """Branches swing together, and their leaves flutter."""
    flutter_px = log_uniform(rng, 0.3, 3)
    swing_px = log_uniform(rng, 1, 18, 0.7)
    flutter = [MovingNoise(rng, int(rng.integers(3, 6)), log_uniform(rng, 10, 90)) for _ in range(2)]
    bend = [region * (MovingNoise(rng, 6)() * 0.5 + rng.normal()) * swing_px * 0.7 for _ in range(2)]
    pulses = rng.uniform(1.5, 9, 2)
    phase = rng.uniform(0, 7)

    def draw(image: Array, seconds: float) -> Array:
        first, second = np.sin(pulses * seconds + phase).tolist()
        columns, rows = (noise(seconds) * region * flutter_px for noise in flutter)
        return _remapped(image, columns + first * bend[0], rows + 0.5 * second * bend[1])

    return draw


def sway(rng: np.random.Generator) -> Effect | None:
    """Wind deforms a part of the photograph."""
    return _wind(rng, cv2.GaussianBlur(random_region(rng), (0, 0), 5) * 0.6) if rng.random() < 0.15 else None


def foliage(rng: np.random.Generator, material: Material) -> Effect | None:
    """A tree swings in front of the photograph, or of the sky."""
    if rng.random() > 0.17:
        return None
    region = random_region(rng)
    density = MovingNoise(rng, int(rng.integers(1, 4)))() + 0.7 * MovingNoise(rng, 4)() + rng.normal(0.5, 0.8)
    alpha = np.clip(3 * (density - 4 * (1 - region)), 0, 1)[..., None]
    tint = rng.uniform(20, 140) * np.array([rng.uniform(0.6, 1.3), 1, rng.uniform(0.3, 1)])
    shades = MovingNoise(rng, int(rng.integers(1, 3)))() + rng.random() * MovingNoise(rng, int(rng.integers(3, 5)))()
    colours = tint * np.exp(rng.uniform(0.1, 0.5) * shades)[..., None]
    colours += rng.uniform(0, 0.4) * (material.random_crop(rng) - colours)
    leaves = np.dstack([colours * alpha, 1 - alpha]).astype(np.float32)
    sky = coloured(np.clip(cv2.GaussianBlur(region, (0, 0), 8) * 3, 0, 1) * (rng.random() < 0.4))
    brightness = sky * (rng.uniform(170, 255) * np.array([rng.uniform(0.6, 1), 0.95, 1])).astype(np.float32)
    wind = _wind(rng, np.ones(SIZE, np.float32))

    def draw(image: Array, seconds: float) -> Array:
        moved = wind(leaves, seconds)
        return (image * (1 - sky) + brightness) * coloured(moved[..., 3]) + cv2.cvtColor(moved, cv2.COLOR_RGBA2RGB)

    return draw


def water(rng: np.random.Generator) -> Effect | None:
    """Ripples, swell, glitter and surf, on water of one colour or on a reflection of the photograph."""
    if rng.random() > 0.22:
        return None
    region = random_region(rng)
    height = log_uniform(rng, 4, 50)
    speed = log_uniform(rng, 15, 150)
    ripples, swell = (
        MovingNoise(rng, int(rng.integers(*scales)), speed, int(rng.integers(1, 5)), speed * rng.uniform(0, 0.7))
        for scales in ((1, 4), (3, 7))
    )
    share = rng.random()
    glitter = log_uniform(rng, 1, 4, 0.35)
    surf = log_uniform(rng, 30, 130, 0.3)
    calm = coloured(region * (rng.uniform(0.7, 1) if rng.random() < 0.7 else 0))
    colour = calm * (rng.uniform(40, 190) * np.array([rng.uniform(0.6, 1), 1, rng.uniform(0.9, 1.3)])).astype(
        np.float32
    )

    def draw(image: Array, seconds: float) -> Array:
        fine = ripples(seconds)
        coarse = swell(seconds)
        waves = (1 - share) * fine + share * coarse
        waves = height * (0.5 * waves + glitter * np.maximum(waves - 0.8, 0) if glitter else waves)
        if surf:
            waves += surf * np.clip(2 * coarse + 0.7 * fine - 1.2, 0, 1)
        return _remapped(image, 2 * fine * region, coarse * region) * (1 - calm) + colour + coloured(waves * region)

    return draw


def smoke(rng: np.random.Generator) -> Effect | None:
    """Clouds, smoke, spray or steam drift through a part of the view."""
    if rng.random() > 0.1:
        return None
    region = random_region(rng)
    drift = log_uniform(rng, 3, 60)
    level = rng.uniform(-0.3, 1.2)
    seed = int(rng.integers(1 << 30))
    sharpness = log_uniform(rng, 0.4, 2.5)
    opacity = rng.uniform(0.4, 1)
    coarse, fine = (
        MovingNoise(np.random.default_rng(seed), n, drift / 4, 1 + seed % 2, drift)
        for n in (5 + seed % 2, 3 + seed // 2 % 2)
    )
    sky = coloured(region * (rng.random() < 0.5))
    blue = sky * (np.array([110, 150, 210], np.float32) * rng.uniform(0.7, 1.2))
    white = rng.uniform(150, 255)

    def draw(image: Array, seconds: float) -> Array:
        image = image * (1 - sky) + blue
        detail = fine(seconds)
        density = np.clip(sharpness * (coarse(seconds) + 0.3 * detail - level), 0, opacity) * region
        return image + coloured(density) * (coloured(white + 8 * detail) - image)

    return draw


def cloud_shadow(rng: np.random.Generator) -> Effect | None:
    """Patches of shade travel over the scene."""
    depth = log_uniform(rng, 0.08, 0.7, 0.33)
    sharpness = log_uniform(rng, 0.3, 2.5)
    field = MovingNoise(rng, 6, 5, drift_px=log_uniform(rng, 10, 150))
    front = (GRID @ rng.normal(0, 0.03, 2)).astype(np.float32)
    speed = rng.normal(0, 3)
    front -= front.mean() + speed * rng.uniform(0, 2)
    is_front = rng.random() < 0.4

    def draw(image: Array, seconds: float) -> Array:
        shade = front + speed * seconds if is_front else field(seconds)
        return image * coloured(1 - depth * np.clip(sharpness * shade + 0.3, 0, 1))

    return draw if depth else None


def lamp(rng: np.random.Generator, duration_seconds: float) -> Effect | None:
    """A lamp is switched, or the exposure changes, at once or gradually."""
    if rng.random() > 0.25:
        return None
    distance = np.linalg.norm(GRID - rng.uniform(-30, (COLUMNS + 30, ROWS + 30)), axis=2)
    light = np.clip((log_uniform(rng, 30, 300) - distance) / log_uniform(rng, 15, 200), 0, 1)
    strength = rng.choice([-1, 1]) * log_uniform(rng, 0.1, 0.9) * rng.normal(1, 0.12, 3)
    change = (np.exp(light[..., None] * strength) - 1).astype(np.float32)
    start = rng.uniform(0, 0.8 * duration_seconds)
    ramp = log_uniform(rng, 0.005, 1) * duration_seconds
    return lambda image, seconds: image + image * change * min(1.0, max(0.0, (seconds - start) / ramp))


def particles(rng: np.random.Generator) -> Effect | None:
    """Snow, rain, or insects near the lens, which are bright and out of focus."""
    if rng.random() > 0.25:
        return None
    is_rain, is_insect = np.eye(3, dtype=bool)[rng.choice(3, p=(0.2, 0.35, 0.45)), :2]
    count = int(log_uniform(rng, 1, 7) if is_insect else log_uniform(rng, 4, 70))
    speed = log_uniform(rng, *((300, 2000) if is_rain else (80, 700) if is_insect else (35, 350)))
    velocities = speed * (
        rng.normal(0, 0.7, (count, 2))
        if is_insect
        else rng.normal((rng.normal(0, 0.3), 1), 0.05 if is_rain else 0.2, (count, 2))
    )
    starts = rng.uniform(0, 1000, (count, 2))
    wobble = rng.uniform(0, 40) if is_insect else 0 if is_rain else 3
    widths = rng.integers(
        *((1, 3) if is_rain else (3, int(rng.integers(6, 14))) if is_insect else (1, int(rng.integers(3, 9)))), count
    )
    shutter = log_uniform(rng, 0.008 if is_rain else 0.003, 0.04)
    opacity = rng.uniform(0.2, 0.6) if is_rain else rng.uniform(0.5, 1)
    blur_px = rng.uniform(0.8, 3) if is_insect else rng.uniform(0.5, 0.8 if is_rain else 1.5)
    white = rng.uniform(200, 290)
    levels = rng.integers(rng.choice([130, 240]), 256, count).tolist()

    def draw(image: Array, seconds: float) -> Array:
        heads = (starts + seconds * velocities + wobble * np.sin(9 * seconds + starts)) % (COLUMNS + 40, ROWS + 40) - 20
        canvas = np.zeros(SIZE, np.uint8)
        ends = np.stack([heads, heads - shutter * velocities], 1).astype(int).tolist()
        for (head, tail), width, level in zip(ends, widths.tolist(), levels, strict=True):
            cv2.line(canvas, head, tail, (level,), width)
        return image + coloured(cv2.GaussianBlur(canvas * np.float32(opacity / 255), (0, 0), blur_px)) * (white - image)

    return draw
