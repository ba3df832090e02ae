"""Synthetic still images of one large figure, with its exact mask: the training data of the mask refiner.

Figures and backgrounds take their textures from photographs. Other figures stand behind the target and occluders in
front of it, so the edge of a pasted shape does not reveal whether that shape is the foreground.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from recipes.sprites import Array, random_pose

Bytes = NDArray[np.uint8]

SIDE_PX = 160
_SHAPE = (SIDE_PX, SIDE_PX)
_NUM_MATERIALS = 5

# as in ``sprites``
_VEHICLE = 1
_DARK_MATERIAL = 3

_GRID = np.dstack(list(np.indices(_SHAPE, np.float32)[::-1]))


@dataclass(frozen=True, kw_only=True, eq=False)
class CloseUp:
    """An RGB image. ``side_effects`` marks the figure's shadow and smoke, and ``bystanders`` the other figures."""

    image: Bytes
    mask: NDArray[np.bool_]
    side_effects: NDArray[np.bool_]
    bystanders: NDArray[np.bool_]


def smooth_noise(rng: np.random.Generator, num_cells: int) -> Array:
    """Return noise [h, w] of about unit variance, interpolated between ``num_cells`` random values along each side."""
    values = rng.standard_normal((num_cells, num_cells), np.float32)
    return np.asarray(cv2.resize(values, _SHAPE, interpolation=cv2.INTER_CUBIC), np.float32)


def distort(rng: np.random.Generator, values: NDArray[np.generic], num_cells: int, shift_px: float) -> Array:
    """Return an elastic deformation of a map [h, w], without interpolating between its values."""
    grid = _GRID + cv2.merge([smooth_noise(rng, num_cells) * np.float32(shift_px) for _ in range(2)])
    return np.asarray(cv2.remap(values.astype(np.float32), grid, None, cv2.INTER_NEAREST, None, cv2.BORDER_REPLICATE))


def render_close_up(seed: int, photos: Sequence[Bytes]) -> CloseUp:
    """Render the image of a seed, ``SIDE_PX`` square. ``photos`` are RGB images."""
    rng = np.random.default_rng(seed)
    image = _texture(rng, photos)
    if rng.random() < 0.5:  # a floor or a wall
        border = (_GRID - rng.uniform(30, 130, 2)) @ (rng.normal(0, 0.4), 1) + rng.uniform(0, 8) * smooth_noise(rng, 6)
        image = np.where(border[..., None] > 0, _material(rng, photos, image), image)
    bystanders = np.zeros(_SHAPE, np.bool_)
    for _ in range(rng.integers(3)):
        materials = _Figure(rng, rng.uniform(40, 200), spread_px=70).materials
        image = _paint(rng, photos, image, materials)
        bystanders = bystanders | (materials > 0)
    image = _blur(rng, image, 5) if rng.random() < 0.3 else image
    figure = _Figure(rng, float(np.exp(rng.uniform(np.log(90), np.log(280)))), spread_px=25)
    side_effects = _draw_shadow(rng, image, figure) | _draw_smoke(rng, image, figure)
    image = _paint(rng, photos, image, figure.materials)
    mask = figure.materials > 0
    if rng.random() < 0.25:
        occluder = _occluder(rng)
        image = _paint(rng, photos, image, occluder)
        mask = mask & (occluder == 0)
    image = image * _shade(rng)[..., None] if rng.random() < 0.2 else image
    return CloseUp(
        image=_record(rng, image), mask=mask, side_effects=side_effects & ~mask, bystanders=bystanders & ~mask
    )


class _Figure:
    """A sprite with further limbs and wheels. ``materials`` [h, w] numbers its surfaces from 1."""

    def __init__(self, rng: np.random.Generator, size_px: float, spread_px: float) -> None:
        self.kind = int(rng.choice(3, p=(0.35, 0.25, 0.4)))
        self.size_px = size_px
        parts = random_pose(rng, self.kind)(rng.uniform(0, 7))
        angle = rng.normal(0, 0.08 if self.kind == _VEHICLE else rng.choice([0.15, 0.8]))
        linear = size_px * np.array([[np.cos(angle), np.sin(angle)], [-np.sin(angle), np.cos(angle)]])
        points = np.concatenate([polygon for polygon, _ in parts]) @ linear
        self.base = rng.normal(SIDE_PX / 2, spread_px, 2) - (points.mean(0) + points[rng.integers(len(points))]) / 2
        canvas = np.zeros(_SHAPE, np.uint8)
        for polygon, material in parts:
            cv2.fillPoly(canvas, [(polygon @ linear + self.base).round().astype(np.int32)], (material + 1,))
        rows, columns = np.nonzero(canvas)
        for _ in range(rng.integers(2 if self.kind == _VEHICLE else 6) if len(rows) else 0):
            anchor = rng.integers(len(rows))
            self._draw_appendage(rng, canvas, np.array([columns[anchor], rows[anchor]]))
        bent = distort(rng, canvas, 6, rng.uniform(0, 2 if self.kind == _VEHICLE else 7))
        self.materials = distort(rng, bent, int(rng.integers(15, 60)), rng.exponential(0.5)).astype(np.uint8)

    def _draw_appendage(self, rng: np.random.Generator, canvas: Bytes, joint: NDArray[np.float64]) -> None:
        """Draw a wheel, or a tapering limb of up to three bones."""
        material = int(rng.choice([1, 1, 1, 2, 2, 3, 5]))
        width_px = self.size_px * 10 ** rng.uniform(-1.7, -0.85)
        if rng.random() < 0.12:
            radius = round(self.size_px * rng.uniform(0.08, 0.2))
            cv2.circle(canvas, joint.tolist(), radius, (_DARK_MATERIAL + 1,), max(2, round(width_px / 2)))
            return
        angle = rng.uniform(0, 2 * np.pi)
        for _ in range(rng.integers(1, 4)):
            end = joint + self.size_px * rng.uniform(0.08, 0.24) * np.array([np.cos(angle), np.sin(angle)])
            cv2.line(canvas, joint.astype(int).tolist(), end.astype(int).tolist(), (material,), max(2, round(width_px)))
            joint = end
            angle = angle + rng.normal(0, 0.6)
            width_px = width_px * rng.uniform(0.6, 1)
            material = material if rng.random() < 0.75 else int(rng.integers(_NUM_MATERIALS)) + 1


def _texture(rng: np.random.Generator, photos: Sequence[Bytes]) -> Array:
    photo = photos[int(rng.integers(len(photos)))]
    side = min(int(SIDE_PX * rng.uniform(0.5, 1.8)), *photo.shape[:2])
    top, left = (rng.integers(length - side + 1) for length in photo.shape[:2])
    return cv2.resize(photo[top : top + side, left : left + side], _SHAPE).astype(np.float32)


def _material(rng: np.random.Generator, photos: Sequence[Bytes], background: Array) -> Array:
    """Return a photograph's detail on its own mean colour, on a random one, or on that of the background."""
    texture = _texture(rng, photos)
    own = np.array(cv2.mean(texture)[:3])
    camouflage = np.array(cv2.mean(background)[:3]) * rng.uniform(0.6, 1.3)
    random = 255 * rng.beta(0.9, 1.3) + rng.normal(0, rng.choice([5, 15, 50]), 3)
    colour = (own, random, camouflage + rng.normal(0, 6, 3))[rng.choice(3, p=(0.35, 0.45, 0.2))].clip(12, 245)
    contrast = rng.uniform(0.2, 1.4) * min(1.0, colour.mean() / 90 + 0.15)
    return np.asarray(texture * np.float32(contrast) + (colour - contrast * own).astype(np.float32))


def _paint(rng: np.random.Generator, photos: Sequence[Bytes], image: Array, materials: Bytes) -> Array:
    """Return the image with a textured and shaded figure on it."""
    surface = _material(rng, photos, image)
    mask = (materials > 0).astype(np.float32)
    for number in range(2, _NUM_MATERIALS + 1) if rng.random() < 0.75 else ():
        if (part := materials == number).any():
            is_dark = number == _DARK_MATERIAL + 1 and rng.random() < 0.8
            paint = _texture(rng, photos) * rng.uniform(0.08, 0.35) if is_dark else _material(rng, photos, image)
            cv2.copyTo(paint, part.view(np.uint8), surface)
    relief = cv2.blur(mask, (int(rng.integers(3, 20)),) * 2)
    slope = cv2.Sobel(relief, -1, 1, 0) * rng.normal(0, 0.25) + cv2.Sobel(relief, -1, 0, 1) * rng.normal(0.1, 0.25)
    light = 1 + slope + rng.uniform(0, 0.2) * smooth_noise(rng, 7) + rng.uniform(-0.2, 0.6) * (relief - 1)
    light = light * _shade(rng) if rng.random() < 0.4 else light
    alpha = cv2.GaussianBlur(mask, (0, 0), rng.uniform(0.4, 1.0))
    return np.asarray(cv2.blendLinear(surface * light.astype(np.float32)[..., None], image, alpha, 1 - alpha))


def _shade(rng: np.random.Generator) -> Array:
    """Return the brightness [h, w] of a surface that lies partly in shadow, more often in its lower part."""
    depth = (_GRID[..., 1] - rng.uniform(60, 140)) / 40 + smooth_noise(rng, int(rng.integers(4, 12)))
    return np.asarray(1 - rng.uniform(0.3, 0.8) * np.clip(rng.uniform(0.5, 5) * depth, 0, 1), np.float32)


def _draw_shadow(rng: np.random.Generator, image: Array, figure: _Figure) -> NDArray[np.bool_]:
    """Darken ``image`` by the projection of the figure onto the ground, and return where."""
    shadow = np.zeros(_SHAPE, np.float32)
    if rng.random() < (0.9 if figure.kind == _VEHICLE else 0.5):
        linear = np.array([[rng.uniform(1, 1.2), rng.normal(0, 0.5)], [0, rng.choice([-1, 1]) * rng.uniform(0.1, 0.4)]])
        offset = figure.base - linear @ figure.base + figure.size_px * rng.normal((0, 0.01), (0.06, 0.03))
        shadow = cv2.warpAffine((figure.materials > 0).astype(np.float32), np.c_[linear, offset], _SHAPE)
        if figure.kind == _VEHICLE:
            axes = figure.size_px * rng.uniform((0.42, 0.04), (0.6, 0.13))
            centre = figure.base + figure.size_px * rng.normal((0, -0.02), (0.06, 0.02))
            cv2.ellipse(
                shadow, centre.astype(int).tolist(), axes.astype(int).tolist(), rng.normal(0, 3), 0, 360, (1,), -1
            )
        darkness = (rng.uniform(0.25, 0.9) * (1 + rng.uniform(0, 0.1) * np.array([1, 0, -1]))).astype(np.float32)
        image *= 1 - darkness * cv2.GaussianBlur(shadow, (0, 0), rng.uniform(0.5, 4))[..., None]
    return shadow > 0.5


def _draw_smoke(rng: np.random.Generator, image: Array, figure: _Figure) -> NDArray[np.bool_]:
    """Sometimes add smoke, dust or spray beside the figure's base, and return where."""
    if rng.random() > 0.16:
        return np.zeros(_SHAPE, np.bool_)
    centre = figure.base + figure.size_px * rng.normal((0, -0.1), (0.3, 0.1))
    radii = rng.uniform((30, 15), (90, 50))
    density = 1.2 - np.square((_GRID - centre) / radii).sum(2) + 0.25 * smooth_noise(rng, 10)
    density += rng.uniform(0, 0.3) * smooth_noise(rng, int(rng.integers(30, 120)))
    image += (rng.uniform(170, 255) - image) * rng.uniform(0.5, 1) * density.clip(0, 1)[..., None]
    return np.asarray(density > 0.3)


def _occluder(rng: np.random.Generator) -> Bytes:
    """Return the materials of foliage, or of one or two poles."""
    if rng.random() < 0.4:
        return np.asarray(smooth_noise(rng, 4) + 0.5 * smooth_noise(rng, 25) > 1.2).astype(np.uint8)
    canvas = np.zeros(_SHAPE, np.uint8)
    for _ in range(rng.integers(1, 3)):
        top, bottom = (rng.uniform(0, SIDE_PX) + rng.normal(0, 15, 2)).astype(int).tolist()
        cv2.line(canvas, (top, 0), (bottom, SIDE_PX), (1,), int(rng.integers(3, 16)))
    return canvas if rng.random() < 0.7 else canvas.T.copy()


def _blur(rng: np.random.Generator, image: Array, max_sigma_px: float) -> Array:
    """Blur the image, more along the rows, as a panning camera does."""
    sigma = rng.uniform(0.3, max_sigma_px)
    return np.asarray(cv2.GaussianBlur(image, (0, 0), sigma, None, max(0.3, sigma * rng.uniform(0.2, 1))))


def _record(rng: np.random.Generator, image: Array) -> Bytes:
    """Apply haze, optics, sensor noise and JPEG compression."""
    image = 170 + np.float32(rng.uniform(0.35, 1) if rng.random() < 0.25 else 1) * (image - 170)
    image = _blur(rng, image, rng.choice([0.5, 0.9, 1.8], p=(0.5, 0.35, 0.15)))
    image += rng.exponential(1.5) * rng.standard_normal((*_SHAPE, 1), np.float32)
    levels = np.asarray(image.clip(0, 255), np.uint8)
    levels = cv2.cvtColor(levels, cv2.COLOR_RGB2GRAY) if rng.random() < 0.06 else levels[..., ::-1]
    jpeg = cv2.imencode(".jpg", levels, [cv2.IMWRITE_JPEG_QUALITY, int(rng.uniform(45, 100))])[1]
    return np.asarray(cv2.imdecode(jpeg, cv2.IMREAD_COLOR), np.uint8)[..., ::-1]
