"""The outlines of simple animated figures: pedestrians, vehicles, animals and boats."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float32]
Parts = list[tuple[Array, int]]
"""Polygons [n, 2], each with the index of its colour. The figure stands on the origin, and is about 1 tall or long."""

_CIRCLE = np.stack([np.cos(np.arange(12) * np.pi / 6), np.sin(np.arange(12) * np.pi / 6)], 1).astype(np.float32)


def _ellipse(x: float, y: float, half_width: float, half_height: float) -> Array:
    return (_CIRCLE * (half_width, half_height) + (x, y)).astype(np.float32)


def _limb(x: float, y: float, angle: float, length: float, half_width: float) -> Array:
    along = np.array([np.sin(angle), np.cos(angle)])
    across = np.array([np.cos(angle), -np.sin(angle)])
    corners = [(0, -1), (0, 1), (1, 0.7), (1, -0.7)]
    return np.array([(x, y) + a * length * along + b * half_width * across for a, b in corners], np.float32)


def _jointed(x: float, y: float, angles: tuple[float, float], length: float, half_width: float) -> list[Array]:
    """Return the two halves of an arm or a leg, and its hand or foot."""
    ends = np.cumsum([(x, y), *((length * np.sin(angle), length * np.cos(angle)) for angle in angles)], 0)
    upper = _limb(x, y, angles[0], 1.1 * length, half_width)
    lower = _limb(ends[1, 0], ends[1, 1], angles[1], length, 0.75 * half_width)
    return [upper, lower, _ellipse(ends[2, 0], ends[2, 1], 0.8 * half_width, 0.028)]


def _pedestrian(rng: np.random.Generator) -> Callable[[float], Parts]:
    profile = rng.uniform(0, 1)  # 0 from the front, 1 from the side
    width = rng.uniform(0.095, 0.135) * (1 - 0.3 * profile)
    stride = rng.uniform(0.3, 0.5) * (0.1 + profile)
    hem = -rng.uniform(0.3, 0.55)
    flare = rng.uniform(0.85, 1.15)
    head = rng.uniform(0.05, 0.07)
    reach = rng.normal(0, 0.3)
    side = np.array(
        [(0.03, -0.87), (0.9 * width, -0.82), (1.05 * width, -0.74), (0.9 * width, -0.6), (flare * width, hem)]
    )
    torso = np.concatenate([side, side[::-1] * (-1, 1)]).astype(np.float32)
    bag = (
        [(_ellipse(rng.choice([-1, 1]) * width, -rng.uniform(0.35, 0.7), 0.06, 0.09), 4)] if rng.random() < 0.25 else []
    )
    shins = int(rng.choice([1, 1, 1, 2]))
    sleeves = int(rng.choice([0, 0, 2]))
    hair = rng.uniform(0.03, 0.07)

    def pose(phase: float) -> Parts:
        legs = Parts()
        arms = Parts()
        for sign in (-1, 1):
            swing = sign * stride * np.sin(phase)
            knee = 1.4 * stride * max(0, sign * np.cos(phase))
            hip = sign * width * (1 - 0.8 * profile) / 2
            shoulder = sign * width * (1 - 0.8 * profile)
            legs += zip(_jointed(hip, -0.51, (swing, swing - knee), 0.245, 0.058), (1, shins, 3), strict=True)
            angle = sign * 0.15 * (1 - profile) - 0.7 * swing
            arms += zip(_jointed(shoulder, -0.81, (angle, angle + reach), 0.17, 0.036), (0, sleeves, 2), strict=True)
        face = [(_ellipse(0, -0.92, head, 0.075), 2), (_ellipse(-0.01 * profile, hair - 1, head, hair), 3)]
        return [*legs, (torso, 0), *arms, *face, *bag]

    return pose


def _vehicle(rng: np.random.Generator) -> Callable[[float], Parts]:
    height = rng.uniform(0.3, 1.1)
    waist = rng.uniform(0.4, 0.7)
    skew = rng.normal(0, 0.15)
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
    leg = rng.uniform(0, 0.4)
    girth = rng.uniform(0.12, 0.35)
    num_legs = int(rng.choice([0, 2, 4]))
    leg_width = rng.uniform(0.012, 0.05)
    centre = -leg - girth
    body = _ellipse(0, centre, 0.42, girth) + rng.normal(0, 0.03, _CIRCLE.shape).astype(np.float32)
    lumps = [
        (_ellipse(*rng.normal((0, centre), (0.25, girth)), *rng.uniform(0.04, 0.2, 2)), part) for part in (0, 1, 2)
    ]

    def pose(phase: float) -> Parts:
        hips = np.linspace(-0.07, 0.07, num_legs) * num_legs
        legs = [(_limb(x, centre, 0.3 * np.sin(phase + 2 * n), -centre, leg_width), 1) for n, x in enumerate(hips)]
        return [*legs, (body, 0), *lumps]

    return pose


def _boat(rng: np.random.Generator) -> Callable[[float], Parts]:
    depth = rng.uniform(0.06, 0.25)
    hull = np.array([(-0.42, 0), (rng.uniform(0.3, 0.45), 0), (0.5, -1.2 * depth), (0, -depth), (-0.5, -1.1 * depth)])
    parts = Parts()
    for _ in range(rng.integers(6)):  # passengers, a cabin or a sail
        x = rng.uniform(-0.35, 0.35)
        half_width = rng.uniform(0.02, 0.12)
        height = rng.exponential(0.12) + 0.05
        parts += [(_limb(x, 0, np.pi + rng.normal(0, 0.1), depth + height, half_width), int(rng.integers(1, 5)))]
        parts += [(_ellipse(x, -depth - height, 0.025, 0.03), 2)]
    return lambda phase: [*parts, (hull.astype(np.float32), 0)]


def _lump(rng: np.random.Generator) -> Callable[[float], Parts]:
    corners = _CIRCLE[:: rng.choice([1, 1, 3])]
    turn = rng.uniform(0, np.pi)
    outline = corners * (0.5 + rng.normal(0, rng.uniform(0, 0.15), (len(corners), 1))) * (1, rng.uniform(0.3, 1))
    outline = outline @ np.array([[np.cos(turn), np.sin(turn)], [-np.sin(turn), np.cos(turn)]])
    return lambda phase: [((outline - (0, outline[:, 1].max())).astype(np.float32), 0)]


def random_pose(rng: np.random.Generator, kind: int) -> Callable[[float], Parts]:
    """Return the parts at each phase of the gait: of a pedestrian (kind 0), vehicle, animal, boat or polygon (4)."""
    return (_pedestrian, _vehicle, _animal, _boat, _lump)[kind](rng)
