"""Three frames of one large figure, with its exact mask in the middle one: the training data of the mask refiner.

A figure is a real cut-out or is drawn, and its background is a photograph. Other figures stand behind it and occluders
in front of it, so the edge of a pasted shape does not reveal whether that shape is the foreground.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from recipes.cameras.noise import log_uniform
from recipes.cut_outs import CutOut
from recipes.sprites import Array, random_pose

Bytes = NDArray[np.uint8]
Layer = Array
"""[h, w, 4]: RGB in 0..255 premultiplied by alpha, and alpha."""

_REAL_FRACTION = 0.6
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
    neighbours: Sequence[Bytes]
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


def render_close_up(seed: int, photos: Sequence[Bytes], cut_outs: Sequence[CutOut]) -> CloseUp:
    """Render the frames of a seed, ``SIDE_PX`` square. ``photos`` are RGB images."""
    rng = np.random.default_rng(seed)
    scenery, bystanders = _scenery(rng, photos, cut_outs)
    figure = _figure(rng, photos, cut_outs, scenery, log_uniform(rng, 90, 340), spread_px=25)
    shadow = _shadow(rng, figure)
    smoke = _smoke(rng, figure)
    occluder = _occluder(rng) if rng.random() < 0.25 else np.zeros(_SHAPE, np.uint8)
    camera = _random_flow(rng, rng.choice([0, 1], p=(0.3, 0.7)), bending=0.08)
    own = camera * rng.choice([0.1, 1]) + _random_flow(rng, rng.choice([0, 1], p=(0.1, 0.9)), bending=0.5)
    if rng.random() < 0.25:  # only a part moves
        own = camera + (own - camera) * smooth_noise(rng, 3).clip(0, 1)[..., None]
    nearness = 1 + rng.normal(0, 0.3) * (rng.random() < 0.4) * (2 * _GRID[..., 1:] / SIDE_PX - 1)  # for parallax
    layers = [(scenery, camera * nearness + _ripples(rng)), (shadow, own), (smoke, (camera + own) / 2 + _ripples(rng))]
    if rng.random() < 0.07:  # it turns in place, so its surface slides within a fixed outline
        surface = _layer(_material(rng, photos, scenery), scenery[..., 3])
        layers += [(surface, own), (_over(shadow, scenery) * (1 - figure.layer[..., 3:]), camera)]
    else:
        layers.append((figure.layer, own))
    layers.append((_painted(rng, photos, scenery, occluder), camera * rng.uniform(1, 2)))
    if rng.random() < 0.5:
        layers.append((smoke * np.float32(rng.uniform(0.3, 0.7)), layers[2][1]))
    mask = (figure.layer[..., 3] > 0.5) & (occluder == 0)
    image, *neighbours = _filmed(rng, [each for each in layers if each[0][..., 3].any()])
    side_effects = (shadow[..., 3] > shadow[..., 3].max() / 2) | (smoke[..., 3] > 0.25)
    return CloseUp(
        image=image, neighbours=neighbours, mask=mask, side_effects=side_effects & ~mask, bystanders=bystanders & ~mask
    )


def _scenery(
    rng: np.random.Generator, photos: Sequence[Bytes], cut_outs: Sequence[CutOut]
) -> tuple[Layer, NDArray[np.bool_]]:
    """Return the opaque background, and the mask of the figures in it."""
    image = max((_texture(rng, photos) for _ in range(2)), key=lambda each: cv2.norm(each[2:], each[:-2], cv2.NORM_L1))
    if rng.random() < 0.35:  # a floor or a wall
        border = (_GRID - rng.uniform(30, 130, 2)) @ (rng.normal(0, 0.4), 1) + rng.uniform(0, 8) * smooth_noise(rng, 6)
        image = np.where(border[..., None] > 0, _material(rng, photos, image), image)
    scenery = _layer(image, np.ones(_SHAPE, np.float32))
    bystanders = np.zeros(_SHAPE, np.bool_)
    for _ in range(rng.integers(3)):
        layer = _figure(rng, photos, cut_outs, scenery, rng.uniform(40, 200), spread_px=70).layer
        scenery = _over(layer, scenery)
        bystanders = bystanders | (layer[..., 3] > 0.5)
    return (_blur(rng, scenery, 4) if rng.random() < 0.2 else scenery), bystanders


class _Figure(NamedTuple):
    layer: Layer
    base: NDArray[np.float64]
    """The column and row on which it stands."""
    size_px: float
    is_vehicle: bool


def _figure(
    rng: np.random.Generator,
    photos: Sequence[Bytes],
    cut_outs: Sequence[CutOut],
    scenery: Layer,
    size_px: float,
    spread_px: float,
) -> _Figure:
    """Return a real or a drawn object, with further limbs, wheels and holes."""
    is_real = bool(cut_outs) and rng.random() < _REAL_FRACTION
    is_vehicle = rng.random() < 0.25
    if is_real:
        layer, base = _pasted(rng, cut_outs[int(rng.integers(len(cut_outs)))], size_px, spread_px)
        materials = _with_appendages(rng, (layer[..., 3] > 0.5).astype(np.uint8), size_px, int(rng.integers(4)))
        mean = cv2.mean(layer, (layer[..., 3] > 0.9).view(np.uint8))[:3]
        limbs = _painted(rng, photos, scenery, materials * (layer[..., 3] < 0.9), np.array(mean))
        layer = _over(layer, limbs)
    else:
        materials, base = _drawn(rng, _VEHICLE if is_vehicle else int(rng.choice([0, 2])), size_px, spread_px)
        layer = _painted(rng, photos, scenery, materials)
    layer = _camouflaged(rng, layer, scenery) if rng.random() < 0.5 else layer
    if is_vehicle:
        layer = _over(_tyres(rng, photos, base, size_px), layer)
    if rng.random() < 0.15:
        holes = smooth_noise(rng, int(rng.integers(5, 14))) > rng.uniform(1.1, 2)
        layer = layer * (1 - cv2.GaussianBlur(holes.astype(np.float32), (0, 0), 0.6))[..., None]
    return _Figure(layer, base, size_px, is_vehicle)


def _camouflaged(rng: np.random.Generator, layer: Layer, scenery: Layer) -> Layer:
    """Let a part of a figure take the colours of its surroundings, as glass and paint do, or lie in deep shade."""
    part = (rng.uniform(2, 12) * (smooth_noise(rng, int(rng.integers(3, 7))) - rng.uniform(0, 0.8))).clip(0, 1)
    colours = cv2.GaussianBlur(scenery[..., :3], (0, 0), log_uniform(rng, 1, 10))
    colours = colours[:, :: rng.choice([-1, 1])] * rng.choice([rng.uniform(0.7, 1.15), rng.uniform(0.1, 0.5)])
    return np.asarray(
        layer + (_layer(colours, layer[..., 3]) - layer) * (rng.uniform(0.5, 0.9) * part)[..., None], np.float32
    )


def _tyres(rng: np.random.Generator, photos: Sequence[Bytes], base: NDArray[np.float64], size_px: float) -> Layer:
    """Return two tyres, which are hardly brighter than the shadow that they stand in."""
    canvas = np.zeros(_SHAPE, np.float32)
    axes = size_px * rng.uniform(0.07, 0.13) * np.array([rng.uniform(0.4, 1), 1])
    for side in (-1, 1):
        centre = base + np.array([side * size_px * rng.uniform(0.2, 0.36), -axes[1] * rng.uniform(0.3, 1)])
        cv2.ellipse(canvas, centre.astype(int).tolist(), axes.astype(int).tolist(), 0, 0, 360, (1,), -1)
    colours = _texture(rng, photos)[..., 1:2] * rng.uniform(0.05, 0.25) + rng.uniform(5, 35) + rng.normal(0, 2, 3)
    return _layer(colours, cv2.GaussianBlur(canvas, (0, 0), 0.7))


def _pasted(
    rng: np.random.Generator, cut_out: CutOut, size_px: float, spread_px: float
) -> tuple[Layer, NDArray[np.float64]]:
    """Return a cut-out with a point of its outline near the centre, and its base."""
    mask = cut_out.mask.view(np.uint8)
    left, top, width, height = cv2.boundingRect(mask)
    scale = min(1.5, size_px / max(width, height))
    box = np.s_[max(0, top - 4) : top + height + 4, max(0, left - 4) : left + width + 4]
    image, mask = (
        cv2.resize(each[box], None, None, scale, scale, cv2.INTER_AREA) for each in (cut_out.image, 255 * mask)
    )
    soft = cv2.GaussianBlur(mask.astype(np.float32) / 255, (0, 0), 1.0)
    points = np.argwhere(soft > 0.5)[:, ::-1]
    angle = rng.normal(0, rng.choice([0.08, 0.6]))
    linear = np.array([[np.cos(angle), np.sin(angle)], [-np.sin(angle), np.cos(angle)]]) * (rng.choice([-1, 1]), 1)
    anchor = points[rng.integers(len(points))] if len(points) else np.zeros(2)
    transform = np.c_[linear, rng.normal(SIDE_PX / 2, spread_px, 2) - linear @ anchor]
    image, soft = (cv2.warpAffine(each, transform, _SHAPE, flags=cv2.INTER_CUBIC) for each in (image, soft))
    alpha = (0.5 + rng.uniform(1.5, 3) * (soft - rng.uniform(0.55, 0.72))).clip(
        0, 1
    )  # the rim shows its old background
    colours = image[..., rng.permutation(3) if rng.random() < 0.3 else np.arange(3)] * np.float32(
        rng.uniform(0.5, 1.15)
    )
    return _layer(colours, alpha.astype(np.float32)), transform @ (mask.shape[1] / 2, len(mask) - 4 * scale, 1)


def _drawn(rng: np.random.Generator, kind: int, size_px: float, spread_px: float) -> tuple[Bytes, NDArray[np.float64]]:
    """Return a sprite whose surfaces are numbered from 1, and its base."""
    parts = random_pose(rng, kind)(rng.uniform(0, 7))
    angle = rng.normal(0, 0.08 if kind == _VEHICLE else rng.choice([0.15, 0.8]))
    linear = size_px * np.array([[np.cos(angle), np.sin(angle)], [-np.sin(angle), np.cos(angle)]])
    points = np.concatenate([polygon for polygon, _ in parts]) @ linear
    base = rng.normal(SIDE_PX / 2, spread_px, 2) - (points.mean(0) + points[rng.integers(len(points))]) / 2
    canvas = np.zeros(_SHAPE, np.uint8)
    for polygon, material in parts:
        cv2.fillPoly(canvas, [(polygon @ linear + base).round().astype(np.int32)], (material + 1,))
    canvas = _with_appendages(rng, canvas, size_px, int(rng.integers(2 if kind == _VEHICLE else 6)))
    bent = distort(rng, canvas, 6, rng.uniform(0, 2 if kind == _VEHICLE else 7))
    return distort(rng, bent, int(rng.integers(15, 60)), rng.exponential(0.5)).astype(np.uint8), base


def _with_appendages(rng: np.random.Generator, canvas: Bytes, size_px: float, count: int) -> Bytes:
    """Draw wheels with spokes, and tapering limbs of up to three bones."""
    points = np.argwhere(canvas)[:, ::-1]
    for joint in rng.choice(points, count) if len(points) else ():
        material = int(rng.choice([1, 1, 1, 2, 2, 3, 5]))
        width_px = size_px * 10 ** rng.uniform(-2, -0.9)
        if rng.random() < 0.18:
            radius = size_px * rng.uniform(0.08, 0.2)
            cv2.circle(canvas, joint.tolist(), round(radius), (_DARK_MATERIAL + 1,), max(2, round(width_px / 2)))
            for angle in np.linspace(0, 2 * np.pi, rng.integers(7), endpoint=False) + rng.uniform(0, 2):
                end = joint + radius * np.array([np.cos(angle), np.sin(angle)])
                cv2.line(canvas, joint.tolist(), end.astype(int).tolist(), (material,), 2)
            continue
        angle = rng.uniform(0, 2 * np.pi)
        for _ in range(rng.integers(1, 4)):
            end = joint + size_px * rng.uniform(0.08, 0.24) * np.array([np.cos(angle), np.sin(angle)])
            cv2.line(canvas, joint.astype(int).tolist(), end.astype(int).tolist(), (material,), max(2, round(width_px)))
            joint = end
            angle = angle + rng.normal(0, 0.6)
            width_px = width_px * rng.uniform(0.6, 1)
            material = material if rng.random() < 0.75 else int(rng.integers(_NUM_MATERIALS)) + 1
    return canvas


def _layer(colours: NDArray[np.generic], alpha: Array) -> Layer:
    return cv2.merge([*(each * alpha for each in cv2.split(np.asarray(colours, np.float32))), alpha])


def _over(front: Layer, back: Layer) -> Layer:
    return front + back * cv2.merge([1 - front[..., 3]] * 4)


def _random_flow(rng: np.random.Generator, factor: float, bending: float) -> Array:
    """Return a displacement [h, w, 2] in pixels per frame: a shift, and a smooth deformation in proportion to it."""
    speed_px = factor * log_uniform(rng, 0.4, 14)
    cells = int(rng.integers(3, 9))
    noise = cv2.merge([smooth_noise(rng, cells) for _ in range(2)]) * min(4, speed_px * rng.uniform(0, bending))
    return np.asarray(noise + speed_px * rng.normal(0, (0.9, 0.35)), np.float32)


def _ripples(rng: np.random.Generator) -> Array:
    """Sometimes return the irregular motion of water, leaves or a crowd."""
    cells = int(rng.integers(6, 30))
    return cv2.merge([smooth_noise(rng, cells) for _ in range(2)]) * (rng.exponential(1.0) * (rng.random() < 0.25))


def _filmed(rng: np.random.Generator, layers: Sequence[tuple[Layer, Array]]) -> list[Bytes]:
    """Return a frame of the moving layers, the frame before it and the one after it."""
    shutter = rng.uniform(0, 0.8) * (rng.random() < 0.5)
    blurred = [(_smeared(layer, shutter * flow.mean((0, 1))), flow.astype(np.float32)) for layer, flow in layers]
    light = _shade(rng)[..., None] if rng.random() < 0.2 else 1
    record = _camera(rng)
    frames = []
    gap = rng.choice([1, 6], p=(0.95, 0.05))  # as in a time lapse
    for time in (0, -float(gap * rng.uniform(0.7, 1.3)), float(gap)):
        moved = (cv2.remap(layer, _GRID - time * flow, None, 1, None, cv2.BORDER_REFLECT) for layer, flow in blurred)
        frames.append(
            record(reduce(lambda back, front: _over(front, back), moved)[..., :3] * light * rng.normal(1, 0.01))
        )
    return frames


def _smeared(layer: Layer, shift_px: Array) -> Layer:
    """Apply motion blur."""
    if (radius := round(np.abs(shift_px).max() / 2)) == 0:
        return layer
    kernel = np.zeros((2 * radius + 1,) * 2, np.float32)
    start, stop = ((radius + side * shift_px / 2).round().astype(int).tolist() for side in (-1, 1))
    cv2.line(kernel, start, stop, (1,))
    return np.asarray(cv2.filter2D(layer, -1, kernel / kernel.sum()), np.float32)


def _texture(rng: np.random.Generator, photos: Sequence[Bytes]) -> Array:
    photo = photos[int(rng.integers(len(photos)))]
    side = min(int(SIDE_PX * rng.uniform(0.6, 2.6)), *photo.shape[:2])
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


def _painted(
    rng: np.random.Generator, photos: Sequence[Bytes], image: Layer, materials: Bytes, colour: Array | None = None
) -> Layer:
    """Return a textured and shaded figure for the background ``image``. ``colour`` is that of its first material."""
    if not materials.any():
        return np.zeros_like(image)
    surface = _material(rng, photos, image)
    surface = surface if colour is None else surface + np.float32(colour - cv2.mean(surface)[:3])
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
    return _layer(surface * light.astype(np.float32)[..., None], alpha)


def _shade(rng: np.random.Generator) -> Array:
    """Return the brightness [h, w] of a surface that lies partly in shadow, more often in its lower part."""
    depth = (_GRID[..., 1] - rng.uniform(60, 140)) / 40 + smooth_noise(rng, int(rng.integers(4, 12)))
    return np.asarray(1 - rng.uniform(0.3, 0.8) * np.clip(rng.uniform(0.5, 5) * depth, 0, 1), np.float32)


def _shadow(rng: np.random.Generator, figure: _Figure) -> Layer:
    """Sometimes return the projection of the figure onto the ground."""
    shadow = np.zeros(_SHAPE, np.float32)
    if rng.random() < (0.9 if figure.is_vehicle else 0.5):
        linear = np.array([[rng.uniform(1, 1.2), rng.normal(0, 0.5)], [0, rng.choice([-1, 1]) * rng.uniform(0.1, 0.4)]])
        offset = figure.base - linear @ figure.base + figure.size_px * rng.normal((0, 0.01), (0.06, 0.03))
        shadow = cv2.warpAffine(figure.layer[..., 3], np.c_[linear, offset], _SHAPE)
        if figure.is_vehicle:
            axes = figure.size_px * rng.uniform((0.42, 0.04), (0.6, 0.13))
            centre = figure.base + figure.size_px * rng.normal((0, -0.02), (0.06, 0.02))
            cv2.ellipse(
                shadow, centre.astype(int).tolist(), axes.astype(int).tolist(), rng.normal(0, 3), 0, 360, (1,), -1
            )
        shadow = rng.uniform(0.25, 0.92) * cv2.GaussianBlur(shadow, (0, 0), rng.uniform(0.5, 4))
    return shadow[..., None] * np.array([*rng.uniform(0, (4, 8, 16)), 1], np.float32)


def _smoke(rng: np.random.Generator, figure: _Figure) -> Layer:
    """Sometimes return smoke, dust or spray beside the figure's base."""
    if rng.random() > 0.16:
        return np.zeros_like(figure.layer)
    centre = figure.base + figure.size_px * rng.normal((0, -0.1), (0.3, 0.1))
    radii = rng.uniform((30, 15), (90, 50))
    density = 1.2 - np.square((_GRID - centre) / radii).sum(2) + 0.25 * smooth_noise(rng, 10)
    density += rng.uniform(0, 0.3) * smooth_noise(rng, int(rng.integers(30, 120)))
    return np.asarray(
        rng.uniform(0.5, 1) * density.clip(0, 1)[..., None] * [*[rng.uniform(170, 255)] * 3, 1], np.float32
    )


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


def _camera(rng: np.random.Generator) -> Callable[[Array], Bytes]:
    """Return a function that applies haze, optics, sensor noise and JPEG compression."""
    contrast = rng.uniform(0.25, 1) if rng.random() < 0.25 else 1.0
    sigma_px = rng.uniform(0.3, rng.choice([0.5, 0.9, 1.8], p=(0.5, 0.35, 0.15)))
    noise = rng.exponential(1.5)
    is_grey = rng.random() < 0.06
    quality = int(rng.uniform(45, 100))

    def record(image: Array) -> Bytes:
        image = cv2.GaussianBlur(170 + contrast * (image - 170), (0, 0), sigma_px)
        levels = (image + noise * rng.standard_normal((*_SHAPE, 1), np.float32)).clip(0, 255).astype(np.uint8)
        levels = cv2.cvtColor(levels, cv2.COLOR_RGB2GRAY if is_grey else cv2.COLOR_RGB2BGR)
        jpeg = cv2.imencode(".jpg", levels, [cv2.IMWRITE_JPEG_QUALITY, quality])[1]
        return np.asarray(cv2.imdecode(jpeg, cv2.IMREAD_COLOR_RGB), np.uint8)

    return record
