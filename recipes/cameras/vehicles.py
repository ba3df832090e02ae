"""Cars, vans and lorries as shaded solids, so that they can be seen from any side and cast a true shadow.

A flat sprite has no shadow beneath it, and a network that knows only sprites takes that shadow for part of a car.
Coordinates are forwards, sideways and upwards, in lengths of the vehicle.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from recipes.cameras.noise import MovingNoise, log_uniform

_Corners = Float[np.ndarray, "8 3"]
_Face = tuple[Float[np.ndarray, "n 3"], Float[np.ndarray, " 3"]]
"""A polygon and its colour."""

# The corners of a block's faces, anticlockwise from outside, beginning with the lower edge: two sides, two ends, top.
_FACES = ([0, 1, 5, 4], [2, 3, 7, 6], [1, 2, 6, 5], [3, 0, 4, 7], [4, 5, 6, 7])
_ANGLES = np.arange(10) * np.pi / 5
_SUBPIXEL_BITS = 4


@dataclass(frozen=True, kw_only=True, eq=False)
class Solid:
    """The corners of a figure that has depth. The first four are its footprint."""

    ground_px: Float[np.ndarray, "n 2"]
    """The point on the ground below each corner, relative to the middle of the lower edge of the figure's image."""
    heights_px: Float[np.ndarray, " n"]


def random_vehicle(
    rng: np.random.Generator, size_px: float, heading: float, elevation: float
) -> tuple[UInt8[np.ndarray, "h w 4"], Solid]:
    """Return the premultiplied RGBA image of a vehicle, and its corners.

    ``heading`` is its direction on the ground, and ``elevation`` the camera's angle above the horizon, in radians.
    """
    right, near = np.array([[np.cos(heading), np.sin(heading), 0], [np.sin(heading), -np.cos(heading), 0]])
    down = np.sin(elevation) * near - (0, 0, np.cos(elevation))
    to_camera = np.cos(elevation) * near + (0, 0, np.sin(elevation))
    body, cabin = _random_blocks(rng)
    faces = list(_painted_faces(rng, body, cabin, to_camera))
    corners = np.concatenate([body, cabin])
    projection = np.stack([right, down], 1)
    points = np.concatenate([polygon for polygon, _ in faces])
    scale = size_px / np.ptp(points @ projection, axis=0).max()
    projection *= scale
    first = (points @ projection).min(0) - 1
    columns, rows = np.ceil((points @ projection).max(0) + 1 - first).astype(int).tolist()
    large = np.zeros((2 * rows, 2 * columns, 4), np.uint8)  # twice the size, for antialiasing
    for polygon, colour in faces:
        outline = (2 * (polygon @ projection - first) * 2**_SUBPIXEL_BITS).astype(np.int32)
        cv2.fillConvexPoly(large, outline, (*colour.tolist(), 255), 8, _SUBPIXEL_BITS)
    rounded = cv2.medianBlur(large, 3 if size_px < 30 else 5)
    image = np.asarray(cv2.resize(rounded, (columns, rows), interpolation=cv2.INTER_AREA), np.uint8)
    gloss = cv2.resize(MovingNoise(rng, int(rng.integers(3, 7)), flatness=2)(), (columns, rows))[..., None]
    alpha = image[..., 3:]
    image[..., :3] = np.clip(image[..., :3] + log_uniform(rng, 0.015, 0.09) * gloss * alpha, 0, alpha)
    ground = corners[:, :2] @ projection[:2] - first - (columns / 2, rows)
    return image, Solid(ground_px=ground, heights_px=scale * corners[:, 2])


def _random_blocks(rng: np.random.Generator) -> tuple[_Corners, _Corners]:
    """Return the body and the cabin of a car, or at times of a van or a bus."""
    is_car = rng.random() < 0.75
    half_width = rng.uniform(0.19 if is_car else 0.13, 0.23)
    waist = rng.uniform(0.18, 0.24)
    body = _block((-0.5, 0.5, half_width, 0.05), (-0.48, 0.46, 0.96 * half_width, waist))
    rear, front = (rng.uniform(-0.48, -0.25), rng.uniform(0.17, 0.3)) if is_car else (-0.48, rng.uniform(0.25, 0.46))
    slope, roof = (1.0, waist + rng.uniform(0.1, 0.16)) if is_car else (0.2, waist + rng.uniform(0.15, 0.3))
    top = (rear + slope * rng.uniform(0.04, 0.17), front - slope * 0.17, (0.94 - 0.2 * slope) * half_width, roof)
    return body, _block((rear, front, 0.94 * half_width, waist), top)


def _block(*levels: tuple[float, float, float, float]) -> _Corners:
    """Return the corners of a frustum from the rear, front, half width and height of its bottom and of its top."""
    return np.array([(x, side * y, z) for a, b, y, z in levels for x, side in ((a, -1), (b, -1), (b, 1), (a, 1))])


def _painted_faces(
    rng: np.random.Generator, body: _Corners, cabin: _Corners, to_camera: Float[np.ndarray, " 3"]
) -> Iterator[_Face]:
    """Yield the visible polygons from back to front."""
    paint = np.clip(20 + 250 * rng.beta(0.7, 0.8) + rng.normal(0, rng.choice([3, 10, 55]), 3), 10, 280)
    black = np.full(3, rng.uniform(8, 45))
    light = rng.normal((0, 0, 0.3), (0.2, 0.2, 0.1))
    near_y = body[2, 1] * np.sign(to_camera[1])
    for y in (-near_y, -0.8 * near_y, 0.8 * near_y, 0.9 * near_y):
        yield from ((_wheel(x, y, 0.072), black) for x in (-0.3, 0.3))
    for block in (body, cabin):
        for number, face in enumerate(block[list(_FACES)]):
            normal = np.cross(face[1] - face[0], face[3] - face[0])
            if normal @ to_camera <= 0:
                continue
            yield face, paint * (0.7 + light @ normal / np.linalg.norm(normal))
            if block is cabin and number < 4 and rng.random() < 0.9:
                glass = log_uniform(rng, 15, 130) * np.array([0.9, 1, 1.1])
                panes = ((0.06, 0.48), (0.53, 0.94)) if number < 2 else ((0.06, 0.94),)
                yield from ((_patch(face, *pane, 0.08, 0.9), glass) for pane in panes)
            elif block is body and number in (2, 3):
                lamp = rng.uniform(120, 255) * np.array([1, 1, 1] if number == 2 else [0.8, 0.2, 0.2])
                yield _patch(face, 0.3, 0.7, 0.45, 0.8), black * rng.uniform(1, 3)
                yield _patch(face, 0.38, 0.62, 0.12, 0.32), np.full(3, rng.uniform(30, 230))
                yield from ((_patch(face, left, left + 0.2, 0.55, 0.85), lamp) for left in (0.03, 0.77))
    for radius, colour in ((0.072, black), (0.04, np.full(3, rng.uniform(40, 190)))):
        yield from ((_wheel(x, near_y, radius), colour) for x in (-0.3, 0.3))


def _wheel(x: float, y: float, radius: float) -> Float[np.ndarray, "n 3"]:
    return np.stack([x + radius * np.cos(_ANGLES), np.full_like(_ANGLES, y), 0.072 + radius * np.sin(_ANGLES)], 1)


def _patch(
    face: Float[np.ndarray, "4 3"], left: float, right: float, low: float, high: float
) -> Float[np.ndarray, "4 3"]:
    """Return a rectangle on a face, given in fractions of its sides."""
    u, v = np.array([[left, right, right, left], [low, low, high, high]])
    return np.asarray(np.stack([(1 - u) * (1 - v), u * (1 - v), u * v, (1 - u) * v], 1) @ face)
