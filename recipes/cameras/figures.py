"""The objects of a scene: what they look like, and how they move."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from recipes.cameras.material import Material
from recipes.cameras.noise import COLUMNS, ROWS, MovingNoise, log_uniform
from recipes.cameras.vehicles import Solid, random_vehicle
from recipes.sprites import random_pose

Look = Callable[[float], UInt8[np.ndarray, "h w 4"]]
"""Returns a figure's premultiplied RGBA image after a number of gait cycles. It stands on the image's lower edge."""

_PEDESTRIAN, _VEHICLE, _ANIMAL, _BOAT, _LUMP, _CUT_OUT = range(6)
_KINDS = (0.33, 0.27, 0.08, 0.06, 0.05, 0.21)
_FAINT_KINDS = (0.15, 0.1, 0.15, 0.05, 0.35, 0.2)
_FAINT_SIZE_PX = 5  # is added, since a smaller faint object could not be told from a speck
_SIZES_PX = ((5, 18), (18, 90), (90, 230))
_NUM_PHASES = 16
_NUM_COLOURS = 5
_DARK = 3
_SUBPIXEL_BITS = 4


@dataclass(frozen=True, kw_only=True, eq=False)
class Figure:
    """An object with its place in each frame of a scene."""

    look: Look
    feet: Float[np.ndarray, "t 2"]
    """Column and row of the middle of its image's lower edge."""
    shapes: Float[np.ndarray, "t 2 2"]
    """Scale, mirror and turn its image."""
    cycles: Float[np.ndarray, " t"]
    has_moved: Bool[np.ndarray, " t"]
    """Whether it has moved up to that frame."""
    solid: Solid | None = None
    """None for a flat figure, whose shadow is its sheared outline."""

    def placed(
        self,
        index: int,
        projection: Float[np.ndarray, "2 2"] | None = None,
        offset: Float[np.ndarray, " 2"] | None = None,
    ) -> tuple[tuple[slice, slice], UInt8[np.ndarray, "h w 4"]] | None:
        """Return its box and pixels in a frame, or None if it is outside. ``offset`` is in figure heights."""
        pixels = self.look(float(self.cycles[index]))
        rows, columns = pixels.shape[:2]
        feet = self.feet[index]
        matrix = self.shapes[index] if projection is None else projection @ self.shapes[index]
        origin = feet - matrix @ (columns / 2, rows) + (0 if offset is None else offset * rows)
        corners = matrix @ np.array([[0, columns, 0, columns], [0, 0, rows, rows]]) + origin[:, None]
        left, top = np.maximum(corners.min(1) - 3, 0).astype(int).tolist()
        right, bottom = np.minimum(corners.max(1) + 3, (COLUMNS, ROWS)).astype(int).tolist()
        if left >= right or top >= bottom:
            return None
        transform = np.column_stack([matrix, origin - (left, top)])
        return np.s_[top:bottom, left:right], np.asarray(
            cv2.warpAffine(pixels, transform, (right - left, bottom - top)), np.uint8
        )


def random_figures(
    rng: np.random.Generator, material: Material, num_frames: int, frame_rate: float, is_faint: bool = False
) -> list[Figure]:
    """Return objects of similar kind, size and speed. They often move in groups, so that they touch.

    Of an object that ``is_faint``, one sees hardly more than a silhouette, so these have more shapes without parts.
    """
    kinds = _FAINT_KINDS if is_faint else _KINDS
    size_px = log_uniform(rng, *rng.choice(_SIZES_PX, p=(0.17, 0.65, 0.18)))
    size_px += _FAINT_SIZE_PX * is_faint
    kind = rng.choice(6, p=kinds)
    pace = log_uniform(rng, 0.1, 3.5)
    heading = rng.uniform(0, 2 * np.pi)
    count = int(rng.integers(1, 2 + min(11, (400 if kind == _PEDESTRIAN else 220) // int(size_px))))
    figures = list[Figure]()
    is_from_above = kind in (_ANIMAL, _LUMP) and rng.random() < 0.5
    place = np.zeros(2)
    frame = 0
    angle = 0.0
    speed = 0.0
    elevation = log_uniform(rng, 0.12, 1.2)
    for number in range(count):
        own = int(kind if rng.random() < 0.85 else rng.choice(6, p=kinds))
        size = size_px * rng.lognormal(0, 0.15 if rng.random() < 0.7 else 0.5)
        is_companion = number > 0 and rng.random() < 0.45
        if is_companion:
            place = place + size * rng.normal(0, (0.35 if own == _PEDESTRIAN else 0.8, 0.25))
        else:
            place = rng.uniform(0, (COLUMNS, ROWS)) + np.array((0, size / 2))
            frame = int(rng.integers(num_frames))
        if not is_companion or rng.random() < 0.5:
            angle = heading + np.pi * rng.integers(2) + rng.normal(0, rng.choice([0.05, 1.5]))
            speed = min(max(size, 20) * pace * rng.lognormal(0, 0.4) / frame_rate, 1.2 * size + 4, 40)
        look, solid = random_look(rng, material, size, own, (angle, elevation))
        steps = _steps(rng, num_frames, frame_rate, speed * rng.lognormal(0, 0.05), angle)
        figure = _moving(rng, look, size, steps, (frame, place), frame_rate, is_from_above=is_from_above)
        figures.append(replace(figure, solid=solid))
    return figures


def random_look(
    rng: np.random.Generator, material: Material, size_px: float, kind: int, angles: tuple[float, float]
) -> tuple[Look, Solid | None]:
    """Return a figure of a kind. ``angles`` are a vehicle's heading and the camera's elevation."""
    if kind == _VEHICLE:
        image, solid = random_vehicle(rng, size_px, *angles)
        return lambda cycles: image, solid
    if kind == _CUT_OUT and material.cut_outs:
        return _cut_out(rng, material, size_px), None
    return _drawn(rng, material, size_px, kind % _CUT_OUT), None


def _steps(
    rng: np.random.Generator, count: int, rate: float, speed_px: float, angle: float
) -> Float[np.ndarray, "t 2"]:
    """Return the displacement into each frame. Some objects stop for a while, or rest from the first frame."""
    angles = angle + np.cumsum(rng.normal(0, log_uniform(rng, 0.1, 2, 0.5) / rate**0.5, count))
    speeds = np.full(count, speed_px)
    frames = np.arange(count)
    draw = rng.random()
    if draw < 0.3:
        start = rng.integers(2, count) if draw < 0.2 else -count
        stop = max(0, start) + rng.integers(3, count)
        speeds *= np.clip(np.maximum(start - frames, frames - stop) / rng.uniform(1, 6), 0, 1)
    return speeds[:, None] * np.stack([np.cos(angles), rng.uniform(0.3, 1) * np.sin(angles)], 1)


def _moving(
    rng: np.random.Generator,
    look: Look,
    size_px: float,
    steps: Float[np.ndarray, "t 2"],
    passes: tuple[int, Float[np.ndarray, " 2"]],
    frame_rate: float,
    *,
    is_from_above: bool,
) -> Figure:
    """Return a figure that ``passes`` a place in a frame."""
    path = np.cumsum(steps, 0)
    travelled = np.cumsum(np.linalg.norm(steps, axis=1))
    path -= path[passes[0]]
    travelled -= travelled[0]
    sway = log_uniform(rng, 0.003, 0.03, 0.4) * np.sin(np.arange(len(steps)) * rng.uniform(1, 5) / frame_rate)
    sway *= travelled > 0
    scales = np.exp(np.clip(path[:, 1] / ROWS * rng.uniform(0, 1.2), -0.6, 0.5))  # perspective
    turns = sway + (
        rng.uniform(0, 7) + rng.normal(0, 0.4) * travelled / size_px if is_from_above else rng.normal(0, 0.06)
    )
    cos = scales * np.cos(turns)
    sin = scales * np.sin(turns)
    mirror = rng.choice([-1, 1]) * rng.lognormal(0, 0.1)
    cycles = np.cumsum(np.minimum(np.linalg.norm(steps, axis=1) / size_px * 1.3 + 0.4 / frame_rate * steps.any(1), 0.4))
    return Figure(
        look=look,
        feet=passes[1] + path,
        shapes=np.array([[mirror * cos, -sin], [mirror * sin, cos]]).transpose(2, 0, 1),
        cycles=cycles + rng.random(),
        has_moved=travelled > 0.3,
    )


def _cut_out(rng: np.random.Generator, material: Material, size_px: float) -> Look:
    frames = material.cut_outs[int(rng.integers(len(material.cut_outs)))]
    scale = size_px / max(frames[0].shape[:2])
    colours = np.eye(4)
    size = [max(2, round(side * scale)) for side in frames[0].shape[1::-1]]
    colours[:3, :3] = log_uniform(rng, 0.5, 1.3) * np.eye(3)[rng.permutation(3) if rng.random() < 0.4 else slice(3)]

    @cache
    def image(index: int) -> UInt8[np.ndarray, "h w 4"]:
        resized = cv2.resize(frames[index], size, interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_LINEAR)
        return np.asarray(cv2.transform(resized, colours), np.uint8)

    return lambda cycles: image(abs(int(24 * cycles) % (2 * len(frames) - 2) - len(frames) + 1))


def _drawn(rng: np.random.Generator, material: Material, size_px: float, kind: int) -> Look:
    pose = random_pose(rng, kind)
    colours = 255 * rng.beta(0.7, 1.2, (_NUM_COLOURS, 1)) + rng.normal(0, rng.choice([4, 15, 50]), (_NUM_COLOURS, 3))
    colours[_DARK] = rng.uniform(5, 60)
    if rng.random() < 0.25:
        colours = colours[0] + 0.25 * (colours - colours[0])
    points = np.concatenate([polygon for phase in (np.pi / 2, -np.pi / 2) for polygon, _ in pose(phase)])
    half_width, height = np.abs(points[:, 0]).max() + 0.03, 0.01 - points[:, 1].min()
    size = (max(2, round(2 * half_width * size_px)), max(2, round(height * size_px)))
    photo = material.random_crop(rng).astype(np.float32)
    texture = (photo - cv2.mean(photo)[:3]) * log_uniform(rng, 0.08, 1.2)
    texture += (rng.uniform(0, 12) * MovingNoise(rng, int(rng.integers(2, 6)))())[..., None]
    texture = cv2.resize(texture[: max(48, size[1]), : max(48, size[0])].astype(np.float32), size)

    @cache
    def image(phase: int) -> UInt8[np.ndarray, "h w 4"]:
        large = np.zeros((2 * size[1], 2 * size[0], 4), np.uint8)  # twice the size, for antialiasing
        for polygon, colour in pose(2 * np.pi * phase / _NUM_PHASES):
            corners = (2 * size_px * polygon + (size[0], 2 * size[1] - 1)) * 2**_SUBPIXEL_BITS
            cv2.fillPoly(large, [corners.astype(np.int32)], (*colours[colour].tolist(), 255), 8, _SUBPIXEL_BITS)
        small = np.asarray(cv2.resize(large, size, interpolation=cv2.INTER_AREA), np.uint8)
        small[..., :3] = np.clip(small[..., :3] + texture * (small[..., 3:] / np.float32(255)), 0, small[..., 3:])
        return small

    return lambda cycles: image(int(_NUM_PHASES * cycles) % _NUM_PHASES if kind in (_PEDESTRIAN, _ANIMAL) else 0)
