"""Scenes beyond a few objects of middle size: dense crowds and queues, and tiny objects before a plain background."""

from __future__ import annotations

from dataclasses import replace
from functools import cache

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.shapes import Image
from recipes.cameras.figures import (
    _ANIMAL,
    _CUT_OUT,
    _LUMP,
    _PEDESTRIAN,
    _VEHICLE,
    Figure,
    Look,
    _moving,
    _steps,
    random_look,
)
from recipes.cameras.material import Material
from recipes.cameras.noise import COLUMNS, ROWS, MovingNoise, log_uniform
from recipes.cameras.vehicles import Solid

_BLOB = -1
_DENSE_KINDS = {_VEHICLE: 0.4, _PEDESTRIAN: 0.25, _CUT_OUT: 0.15, _BLOB: 0.16, _ANIMAL: 0.04}
_TINY_KINDS = {_CUT_OUT: 0.45, _BLOB: 0.25, _LUMP: 0.1, _PEDESTRIAN: 0.1, _VEHICLE: 0.1}
_MAX_FIGURES = 56  # over 200 in a frame of the working resolution
_NUM_LOOKS = 7  # for each direction of travel


def dense_figures(rng: np.random.Generator, material: Material, num_frames: int, frame_rate: float) -> list[Figure]:
    """Return many objects of one kind, which hide each other. Many move too slowly to reveal the ground."""
    kind = int(rng.choice(list(_DENSE_KINDS), p=list(_DENSE_KINDS.values())))
    size_px = log_uniform(rng, 18, 70) if kind == _PEDESTRIAN else log_uniform(rng, 9, 46)
    has_lanes = rng.random() < (0.9 if kind == _VEHICLE else 0.3)
    heading = rng.uniform(0, 2 * np.pi) if rng.random() < 0.5 else rng.normal(np.pi / 2, 0.3)
    elevation = log_uniform(rng, 0.12, 1.2)
    is_from_above = kind == _BLOB or (kind == _CUT_OUT and rng.random() < 0.4)
    growth = 0.0 if is_from_above else rng.uniform(0, 1.2)  # of the logarithm of the size, from top to bottom
    pace = log_uniform(rng, 0.3, 6) if kind == _BLOB else log_uniform(rng, 0.08, 1.8)  # sizes per second
    blob_style = rng.random(6)

    @cache
    def look_of(way: int, _: int) -> tuple[Look, Solid | None]:
        if kind == _BLOB:
            return _blob(rng, size_px, blob_style), None
        angle = heading + np.pi * way if has_lanes else rng.uniform(0, 2 * np.pi)
        return random_look(rng, material, size_px, kind, (angle, elevation))

    sides = np.array(look_of(0, 0)[0](0).shape[1::-1], float)
    divider = rng.uniform(-0.3, 1.3) * COLUMNS
    figures = []
    for place, scale in _places(rng, np.maximum(sides, size_px / 3), growth):
        way = int(place[0] > divider)
        look, solid = look_of(way, int(rng.integers(_NUM_LOOKS)))
        angle = heading + np.pi * way + rng.normal(0, 0.02) if has_lanes else rng.uniform(0, 2 * np.pi)
        speed_px = min(pace / frame_rate, 0.3) * size_px * scale * rng.lognormal(0, 0.25)
        steps = _steps(rng, num_frames, frame_rate, speed_px, angle)
        passes = (num_frames // 2, place)
        figure = _moving(rng, look, size_px, steps, passes, frame_rate, is_from_above=is_from_above)
        figures.append(replace(figure, shapes=figure.shapes * scale, solid=solid))
    return figures


def _places(
    rng: np.random.Generator, sides_px: Float[np.ndarray, " 2"], growth: float
) -> list[tuple[Float[np.ndarray, " 2"], float]]:
    """Return the feet and scales of objects that keep a distance from each other, by dart throwing."""
    spacing = sides_px * (rng.uniform(0.6, 1.1), rng.uniform(0.35, 1.0))
    extent = np.array([COLUMNS, ROWS + sides_px[1] / 2]) * rng.uniform(0.5, 1.5, 2).clip(max=1.1)
    wanted = log_uniform(rng, 0.25, 2.0) * extent.prod() / sides_px.prod()
    count = int(np.clip(wanted, 4, _MAX_FIGURES))
    extent *= min(1, count / wanted) ** 0.4  # small objects are as dense as large ones, in a part of the view
    corner = rng.random(2) * ((COLUMNS, ROWS + sides_px[1] / 2) - extent)
    taken = np.zeros((0, 2))
    places = list[tuple[np.ndarray, float]]()
    for place in corner + rng.random((4 * count, 2)) * extent:
        scale = float(np.exp(growth * (place[1] / ROWS - 0.5)) * rng.lognormal(0, 0.1))
        if len(places) < count and (np.square((taken - place) / (scale * spacing)).sum(1) > 1).all():
            taken = np.vstack([taken, place])
            places.append((place, scale))
    return places


def tiny_figures(
    rng: np.random.Generator, material: Material, backdrop: Image, num_frames: int, frame_rate: float, is_hard: bool
) -> list[Figure]:
    """Return a few distant objects. Each is brighter or darker than the place that it passes, so that it is visible."""
    size_px = log_uniform(rng, 3, 14) if rng.random() < 0.75 else log_uniform(rng, 14, 40)
    size_px *= rng.uniform(0.6, 1) if is_hard else 1
    kind = int(rng.choice(list(_TINY_KINDS), p=list(_TINY_KINDS.values())))
    flatness = rng.uniform(0.65, 1) if rng.random() < 0.8 else rng.uniform(0.2, 0.65)
    figures = []
    for _ in range(rng.choice([1, 1, 2, 3, 5, 8, 14])):
        size = max(3.0, size_px * rng.lognormal(0, 0.3))
        angle = rng.uniform(0, 2 * np.pi)
        place = rng.uniform((10, 8), (COLUMNS - 10, ROWS - 8))
        look = _blob(rng, size, None) if kind == _BLOB else random_look(rng, material, size, kind, (angle, 0.5))[0]
        behind = backdrop[int(place[1]), int(place[0])].astype(float)
        contrast = log_uniform(rng, 15 + 60 / size, 170) * (1 if rng.uniform(70, 210) > behind.mean() else -1)
        look = _silhouette(look, (behind + contrast + rng.normal(0, 8, 3)).clip(0, 255), flatness)
        speed_px = min(log_uniform(rng, 4, 150) / frame_rate, 1.2 * size + 2)
        steps = _steps(rng, num_frames, frame_rate, speed_px, angle)
        passes = (int(rng.integers(num_frames)), place)
        figures.append(_moving(rng, look, size, steps, passes, frame_rate, is_from_above=rng.random() < 0.3))
    return figures


def _silhouette(look: Look, colour: Float[np.ndarray, " 3"], fraction: float) -> Look:
    """Blend a figure with one colour, as backlight, distance and a thermal camera do."""
    matrix = np.diag([1 - fraction] * 3 + [1.0])
    matrix[:3, 3] = fraction * colour / 255
    return lambda cycles: np.asarray(cv2.transform(look(cycles), matrix), np.uint8)


def _blob(rng: np.random.Generator, size_px: float, style: Float[np.ndarray, " 6"] | None) -> Look:
    """Return a rounded body whose rim differs from its centre. Blobs of one ``style``, from 0 to 1, look alike."""
    style = rng.random(6) if style is None else style
    centre, rim = 255 * style[:2] + rng.normal(0, 10, 2)
    columns = max(3, round(size_px))
    rows = max(3, round(size_px * (1 - 0.65 * style[2] * rng.uniform(0.5, 1))))
    y, x = np.meshgrid(np.linspace(-1, 1, 2 * rows), np.linspace(-1, 1, 2 * columns), indexing="ij")
    angle = np.arctan2(y, x)
    lobes = sum(rng.random() * (1 + np.sin(n * angle + rng.uniform(0, 7))) for n in (2, 3, 5))
    radius = np.hypot(x, y) * (1 + 0.1 * style[3] ** 2 * lobes)
    texture = 25 * style[4] * MovingNoise(rng, 2)()[: 2 * rows, : 2 * columns]
    levels = centre + (rim - centre) * radius**3 + texture
    colours = levels[..., None] * (1 + (style[5] - 0.5) * np.array([0.6, 0, -0.6]))
    large = np.dstack([colours, np.full_like(levels, 255)]).clip(0, 255) * (radius < 1.05)[..., None]
    image: UInt8[np.ndarray, "h w 4"] = cv2.resize(large, (columns, rows), interpolation=cv2.INTER_AREA).astype(
        np.uint8
    )
    return lambda cycles: image


def plain_above(rng: np.random.Generator, photo: Image) -> Image:
    """Replace a photograph above a ragged skyline, or all of it, with a gradient and soft clouds."""
    rows, columns = photo.shape[:2]

    def noise(scale: int) -> Float[np.ndarray, "h w"]:
        return np.asarray(cv2.resize(MovingNoise(rng, scale, flatness=int(rng.integers(1, 3)))(), (columns, rows)))

    height = np.linspace(0, 1, rows, dtype=np.float32)[:, None]
    clouds = log_uniform(rng, 1, 25, 0.7) * (noise(6) + rng.uniform(0, 0.5) * noise(4))
    tint = np.array([1 - rng.uniform(0, 0.6), 1 - rng.uniform(0, 0.25), 1]) if rng.random() < 0.5 else np.ones(3)
    plain = rng.uniform(30, 230) * tint + (rng.normal(0, 25) * height + clouds)[..., None]
    ragged = rng.uniform(0, 0.15) * noise(5) + log_uniform(rng, 0.02, 0.2, 0.6) * noise(int(rng.integers(1, 4)))
    alpha = np.clip(40 * (rng.uniform(0.4, 1.5) - height + ragged), 0, 1)[..., None]
    return np.asarray((photo + alpha * (plain - photo)).clip(0, 255), np.uint8)
