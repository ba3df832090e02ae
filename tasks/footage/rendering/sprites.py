"""Simple animated figures for ``static_scenes``: pedestrians, vehicles and animals, with their shadows."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float32]
Parts = list[tuple[Array, int]]
"""Polygons [n, 2], each with the index of its colour. The figure stands on the origin, and is about 1 tall or long."""

_SUBPIXEL_BITS = 4
_NUM_COLOURS = 5
_CIRCLE = np.stack([np.cos(np.arange(12) * np.pi / 6), np.sin(np.arange(12) * np.pi / 6)], 1).astype(np.float32)


def _ellipse(x: float, y: float, half_width: float, half_height: float) -> Array:
    return (_CIRCLE * (half_width, half_height) + (x, y)).astype(np.float32)


def _limb(x: float, y: float, angle: float, length: float, half_width: float) -> Array:
    along, across = np.array([np.sin(angle), np.cos(angle)]), np.array([np.cos(angle), -np.sin(angle)])
    corners = [(0, -1), (0, 1), (1, 0.7), (1, -0.7)]
    return np.array([(x, y) + a * length * along + b * half_width * across for a, b in corners], np.float32)


def _pedestrian(rng: np.random.Generator) -> Callable[[float], Parts]:
    width, stride, coat = rng.uniform(0.08, 0.15), rng.uniform(0.03, 0.5), rng.uniform(0.19, 0.28)
    bag = [(_ellipse(rng.choice([-1, 1]) * width, -rng.uniform(0.35, 0.7), 0.07, 0.1), 4)] if rng.random() < 0.3 else []

    def pose(phase: float) -> Parts:
        swing = stride * np.sin(phase)
        legs = [(_limb(side * width / 2.2, -0.5, side * swing, 0.5, width / 2), 1) for side in (-1, 1)]
        arms = [(_limb(side * width, -0.8, side * (0.1 - 0.7 * swing), 0.36, 0.032), 0) for side in (-1, 1)]
        head = [(_ellipse(0, -0.91, 0.055, 0.08), 2), (_ellipse(0, -0.95, 0.055, 0.05), 3)]
        return [*legs, (_ellipse(0, -0.85 + coat, 1.15 * width, coat + 0.02), 0), *arms, *head, *bag]

    return pose


def _vehicle(rng: np.random.Generator) -> Callable[[float], Parts]:
    height, waist, skew = rng.uniform(0.3, 1.1), rng.uniform(0.4, 0.7), rng.normal(0, 0.15)
    left, right = -rng.uniform(0.2, 0.48), rng.uniform(0.2, 0.48)

    def box(x0: float, x1: float, low: float, high: float, top0: float, top1: float) -> Array:
        points = np.array([(x0, -low), (x1, -low), (top1, -high), (top0, -high)], np.float32) * (1, height)
        return np.asarray(points + skew * points[:, ::-1] * (1, 0), np.float32)

    parts = [
        (box(-0.42, 0.42, 0.07, 0.2, -0.42, 0.42), 3),
        *((_ellipse(side * 0.33, -0.08 * height, 0.09, 0.11 * height), 3) for side in (-1, 1)),
        (box(-0.5, 0.5, 0.12, waist, -0.48, 0.48), 0),
        (box(max(-0.48, left - 0.1), min(0.48, right + 0.1), waist, 1, left, right), 0),
        (box(left - 0.02, right + 0.02, waist + 0.03, rng.uniform(0.8, 0.95), left + 0.04, right - 0.04), 1),
        (box(-0.2, 0.2, 0.18, 0.32, -0.2, 0.2), int(rng.choice([0, 3]))),
        *((_ellipse(side * 0.38, -0.33 * height, 0.07, 0.05 * height), 4) for side in (-1, 1)),
    ]
    return lambda phase: parts


def _animal(rng: np.random.Generator) -> Callable[[float], Parts]:
    leg, girth, num_legs = rng.uniform(0, 0.4), rng.uniform(0.12, 0.35), int(rng.choice([0, 2, 4]))
    leg_width, centre = rng.uniform(0.012, 0.05), -leg - girth
    body = _ellipse(0, centre, 0.42, girth) + rng.normal(0, 0.03, _CIRCLE.shape).astype(np.float32)
    lumps = [
        (_ellipse(*rng.normal((0, centre), (0.25, girth)), *rng.uniform(0.04, 0.2, 2)), part) for part in (0, 1, 2)
    ]

    def pose(phase: float) -> Parts:
        hips = np.linspace(-0.07, 0.07, num_legs) * num_legs
        legs = [(_limb(x, centre, 0.3 * np.sin(phase + 2 * n), -centre, leg_width), 1) for n, x in enumerate(hips)]
        return [*legs, (body, 0), *lumps]

    return pose


def random_pose(rng: np.random.Generator, kind: int) -> Callable[[float], Parts]:
    """Return the parts of a pedestrian (kind 0), a vehicle (1) or an animal (2) for each phase of its gait."""
    return (_pedestrian, _vehicle, _animal)[kind](rng)


@dataclass(frozen=True, kw_only=True, eq=False)
class Sprite:
    """A figure that moves along a straight line, and may pause. Time runs from 0 to 1 over the scene."""

    pose: Callable[[float], Parts]
    colours: Array
    texture: Array
    """Added to the colours, [h, w, 3]."""
    size_px: float
    growth: float
    position: Array
    """Column and row at time 0.5."""
    velocity: Array
    pause: tuple[float, float]

    def place(self, time: float) -> tuple[Array, float, float]:
        """Return the position of the figure's base, its size and the phase of its gait."""
        start, end = self.pause
        moved = time - min(max(time, start), end) - (0.5 - min(max(0.5, start), end))
        return self.position + moved * self.velocity, self.size_px * float(np.exp(self.growth * moved)), 40 * moved

    def polygons(self, time: float, projection: Array | None = None) -> list[tuple[NDArray[np.int32], int]]:
        """Return the parts in OpenCV's fixed-point pixels, after an optional linear ``projection`` [2, 2]."""
        base, size, phase = self.place(time)
        scale = size * (np.eye(2) if projection is None else projection).T
        return [(((points @ scale + base) * 2**_SUBPIXEL_BITS).astype(np.int32), n) for points, n in self.pose(phase)]


def fill(canvas: NDArray[np.uint8], polygon: NDArray[np.int32], colour: tuple[float, ...]) -> None:
    """Draw a polygon from ``Sprite.polygons``."""
    cv2.fillPoly(canvas, [polygon], colour, cv2.LINE_8, _SUBPIXEL_BITS)


def random_sprite(rng: np.random.Generator, side_px: int, size_px: float, photo: Array, *, kind: int) -> Sprite:
    """Return a pedestrian (kind 0), a vehicle (1) or an animal (2). Its texture is the detail of ``photo``."""
    greys = 255 * rng.beta(0.8, 1.1, (_NUM_COLOURS, 1))
    colours = greys + rng.normal(0, rng.choice([4, 15, 50]), (_NUM_COLOURS, 3))
    colours[3] = rng.uniform(5, 60)
    if rng.random() < 0.25:
        colours = colours[0] + 0.25 * (colours - colours[0])
    speed, direction = max(size_px, 20) * 10 ** rng.uniform(-0.8, 1.1), rng.uniform(0, 2 * np.pi)
    start = rng.uniform(-0.3, 0.9)
    return Sprite(
        pose=random_pose(rng, kind),
        colours=colours.clip(0, 255).astype(np.float32),
        texture=(photo - photo.mean((0, 1))) * np.float32(rng.uniform(0.1, 1.1)),
        size_px=size_px,
        growth=rng.normal(0, 0.4),
        position=(rng.uniform(0, side_px, 2) + np.array([0, size_px / 2])).astype(np.float32),
        velocity=(speed * np.array([np.cos(direction), 0.6 * np.sin(direction)])).astype(np.float32),
        pause=(start, start + rng.uniform(0.2, 0.8)) if rng.random() < 0.2 else (0.0, 0.0),
    )
