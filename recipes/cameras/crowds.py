"""Single frames of objects that overlap, with the kind of mask that background subtraction gives for them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.boxes import box_iou
from model.masks.regions import Region
from model.masks.resize import downscale, resize_fast, resize_linear
from model.masks.shapes import Image
from recipes.cameras.figures import random_look
from recipes.cameras.material import Material, random_view, sampled
from recipes.cameras.noise import MovingNoise, log_uniform

Sprite = UInt8[np.ndarray, "h w 4"]
"""One whole object as premultiplied RGBA, without a margin."""

_SPRITE_PX = 128
_NEAR_PX = 105  # larger objects are fewer, and the frame often shows only their top
_MAX_IOU = 0.5  # two objects cannot stand in one place
_COUNTS = (1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 3, 3, 3, 4, 5)
_BLOCKS = 0.06
_TURNED_VEHICLES = 0.06
_DRAWN = (0.28, 0.12, 0.03, 0.03, 0.03)  # the weights of pedestrians, vehicles, animals, boats and polygons


@dataclass(frozen=True, kw_only=True, eq=False)
class Kind:
    """Objects that appear together at similar sizes. ``weight`` is proportional to how often they do."""

    sprites: Sequence[Sprite]
    weight: float
    turns: bool = False
    """Whether they are seen from above, at any angle."""
    is_near: bool = False
    """Whether they are close-ups, which always fill much of the frame."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Crowd:
    """A frame with its truth."""

    image: Image
    mask: Bool[np.ndarray, "h w"]
    """The foreground, with errors."""
    ids: UInt8[np.ndarray, "h w"]
    boxes: Float[np.ndarray, "n 4"]
    """Left, top, right and bottom by id. They include hidden parts, and end at the frame's border."""


def sprite_of(image: Image, region: Region) -> Sprite:
    """Cut an object out of its frame."""
    pixels = np.dstack([image[region.box], np.full(region.mask.shape, 255, np.uint8)])
    return downscale(pixels * region.mask[..., None], _SPRITE_PX)


def drawn_kinds(photos: Sequence[Image], count: int) -> list[Kind]:
    """Return about ``count`` drawn figures with textures from the photographs."""
    rng = np.random.default_rng(0)
    material = Material(photos=photos)

    def sprite(kind: int) -> Sprite:
        angles = rng.uniform(0, 2 * np.pi), log_uniform(rng, 0.1, 1.5)
        look, solid = random_look(rng, material, _SPRITE_PX, kind, angles)
        drawn = _trimmed(look(rng.random()))
        return _with_load(rng, drawn) if solid and angles[1] < 0.5 and rng.random() < 0.25 else drawn

    blocks = Kind(sprites=[_block(rng) for _ in range(1 + count // 8)], weight=_BLOCKS)
    figures = [
        Kind(sprites=[sprite(kind) for _ in range(1 + int(2 * weight * count))], weight=weight)
        for kind, weight in enumerate(_DRAWN)
    ]
    turned = Kind(sprites=figures[1].sprites, weight=_TURNED_VEHICLES, turns=True)
    return [*figures, turned, blocks]


def _block(rng: np.random.Generator) -> Sprite:
    """Return a rectangle or an ellipse of any colour, like a parcel or a ball."""
    rows, columns = 40, int(40 * np.clip(rng.lognormal(0.15, 0.4), 0.7, 3))
    noise = MovingNoise(rng, int(rng.integers(1, 5)))()[:rows, :columns, None] * log_uniform(rng, 3, 40, 0.7)
    image = (255 * rng.beta(0.7, 0.7, 3) + noise).clip(0, 255).astype(np.uint8)
    inside = np.ones((rows, columns), bool)
    if rng.random() < 0.25:
        inside = np.hypot(np.linspace(-1, 1, rows)[:, None], np.linspace(-1, 1, columns)) < 1.02
    return sprite_of(image, Region(0, 0, inside))


def _with_load(rng: np.random.Generator, vehicle: Sprite) -> Sprite:
    """Return a lorry: one end of a vehicle as its cab, and behind it a flat bed or a container on wheels."""
    cab = vehicle[:, : int(rng.uniform(0.7, 1.2) * len(vehicle))]
    rows, start, wheel = *cab.shape[:2], len(cab) // 6
    height = int(rng.uniform(0.2, 1.2) * rows)
    length = int(rng.uniform(1, 2.8) * rows)
    lorry = np.pad(cab, ((rows // 2, 0), (0, length), (0, 0)))
    lorry[-wheel - height : -wheel, start:] = resize_linear(_block(rng)[8:-8, 8:-8], (height, length))
    for place in rng.uniform(0.4, 0.85, 2):
        cv2.circle(lorry, (start + int(place * length), len(lorry) - wheel), wheel, (25, 25, 25, 255), -1)
    return _trimmed(lorry)


def random_crowd(rng: np.random.Generator, kinds: Sequence[Kind], photos: Sequence[Image]) -> Crowd:
    """Paste objects over a photograph, the lower ones in front. The frame's border may cut them."""
    weights = np.array([kind.weight for kind in kinds])
    kind, other = (kinds[index] for index in rng.choice(len(kinds), 2, p=weights / weights.sum()))
    sprites, boxes = _arranged(rng, kind, other)
    margin = 4 + min(24, len(sprites[0]) // 3)
    boxes += margin - np.tile(boxes[:, :2].min(0), 2)
    size = tuple((boxes[:, 2:].max(0) + margin).tolist())
    photo = photos[int(rng.integers(len(photos)))]
    image = sampled(photo, random_view(rng, photo.shape, size), size)
    ids = np.zeros(image.shape[:2], np.uint8)
    is_false = side_effects(rng, image, sprites, boxes)
    for index in np.argsort(boxes[:, 3]):
        left, top, right, bottom = boxes[index]
        sprite = sprites[index]
        paste(image[top:bottom, left:right], sprite)
        ids[top:bottom, left:right][sprite[..., 3] > 110] = index + 1
    mask = found_mask(rng, ids > 0, is_false, max(sprites[0].shape))
    window = np.array([0, 0, *size])
    for side in rng.choice([0, 1, 2, 3, 3], rng.choice(3, p=(0.7, 0.22, 0.08))):
        box = boxes[boxes[:, side].argmin() if side < 2 else boxes[:, side].argmax()]
        window[side] = box[side] + rng.uniform(0, 0.65 if side % 2 or len(boxes) == 1 else 0.4) * (
            box[side - 2] - box[side]
        )
    if len(sprites[0]) > _NEAR_PX and not kind.is_near and rng.random() < len(sprites[0]) / 550:
        window[1::2] = 0, boxes[0, 1] + rng.uniform(0.15, 0.6) * len(sprites[0])
    window[2:] = np.maximum(window[2:], window[:2] + 4)
    view = np.s_[window[1] : window[3], window[0] : window[2]]
    first, last = np.tile(window.reshape(2, 2), 2)
    inside = np.vstack([first, boxes]).clip(first, last) - first
    return Crowd(image=recorded(rng, image[view]), mask=mask[view].copy(), ids=ids[view], boxes=inside.astype(float))


def _arranged(rng: np.random.Generator, kind: Kind, other: Kind) -> tuple[list[Sprite], np.ndarray]:
    """Return objects and their boxes. Each stands beside, before or behind an earlier one."""
    first = kind.sprites[int(rng.integers(len(kind.sprites)))]
    size_px = 14 + 90 * rng.beta(1.3, 1.6)
    is_upright = len(first) > 1.5 * first.shape[1]
    count = rng.choice(_COUNTS)
    if kind.is_near or rng.random() < 0.3:
        size_px = log_uniform(rng, _NEAR_PX, 300)
        count = min(count, 4 if is_upright else 2) if rng.random() < (110 if is_upright else 80) / size_px else 1
    count = 1 if not is_upright and rng.random() < 0.3 else count
    is_level = rng.random() < (0.85 if size_px > _NEAR_PX else 0.4) and not kind.turns
    count = rng.integers(5, 14) if is_upright and size_px < 64 and rng.random() < 0.25 else count
    sprites = list[Sprite]()
    boxes = list[np.ndarray]()
    for _ in range(count):
        own = other if sprites and rng.random() < 0.06 else kind
        zoom = rng.lognormal(0, 0.4 if own is other or (is_level and rng.random() < 0.4) else 0.08)
        sprite = own.sprites[int(rng.integers(len(own.sprites)))] if sprites else first
        sprites.append(sprite := _varied(rng, sprite, min(zoom, 1.4) * size_px, own))
        sides = np.array(sprite.shape[1::-1])
        corner = np.zeros(2)
        if boxes:
            start, end = boxes[rng.integers(len(boxes))].reshape(2, 2)
            angle = np.pi * rng.integers(2) + rng.normal(0, 0.07 if is_level else 0.6 if is_upright else 2)
            step = rng.uniform(0.35 if is_upright else 0.55, 1.2) * np.array([np.cos(angle), np.sin(angle)])
            corner = start + (end - start - sides) * (0.5, 0.2) + step * (sides + end - start) / 2
        box = np.concatenate([corner.round(), corner.round() + sides])
        if boxes and box_iou(box[None], np.array(boxes)).max() > _MAX_IOU:
            sprites.pop()
        else:
            boxes.append(box)
    return sprites, np.array(boxes, int)


def _varied(rng: np.random.Generator, sprite: Sprite, size_px: float, kind: Kind) -> Sprite:
    """Return a sprite at another size, stretched, turned, mirrored and in other colours."""
    scales = size_px / max(sprite.shape) * np.array([1, rng.lognormal(0.06, 0.14)])
    rows, columns = np.maximum(3, scales * sprite.shape[:2]).astype(int).tolist()
    sprite = resize_fast(sprite, (rows, columns))
    colours = np.eye(4)
    if kind.turns or rng.random() < 0.3:
        degrees = 90 * rng.integers(4) + rng.normal(0, rng.choice([5, 45])) if kind.turns else rng.normal(0, 7)
        side = int(np.hypot(rows, columns))
        turn = cv2.getRotationMatrix2D((columns / 2, rows / 2), degrees, 1)
        turn[:, 2] += (side - columns) / 2, (side - rows) / 2
        sprite = _trimmed(np.asarray(cv2.warpAffine(sprite, turn, (side, side))))
    if rng.random() < 0.7:
        colours[:3, :3] = np.eye(3)[rng.permutation(3)] * rng.lognormal(rng.normal(-0.2, 0.4), 0.1, 3)
    sprite = np.asarray(cv2.transform(cv2.flip(sprite, 1) if rng.random() < 0.5 else sprite, colours))
    if rng.random() < 0.3:  # other clothes
        band = sprite[int(0.16 * len(sprite)) : 1 + int(rng.uniform(0.45, 0.65) * len(sprite))]
        colours[:3] = np.c_[0.7 * np.eye(3), rng.uniform(-0.1, 0.5) + rng.normal(0, 0.15, 3)]
        band[:] = cv2.transform(band, colours)
    return sprite


def _trimmed(sprite: Sprite) -> Sprite:
    region = Region.around(0, 0, sprite[..., 3] > 110)
    return sprite[region.box] if region.area else sprite


def paste(image: Image, sprite: Sprite) -> None:
    """Draw a sprite over an image of its size."""
    behind = cv2.multiply(image, cv2.cvtColor(255 - sprite[..., 3], cv2.COLOR_GRAY2RGB), scale=1 / 255)
    image[:] = cv2.add(behind, cv2.cvtColor(sprite, cv2.COLOR_RGBA2RGB))


def side_effects(
    rng: np.random.Generator, image: Image, sprites: Sequence[Sprite], boxes: np.ndarray
) -> Bool[np.ndarray, "h w"]:
    """At times draw long shadows or reflections on the floor; return the part that is taken for foreground."""
    if rng.random() > 0.2:
        return np.zeros(image.shape[:2], bool)
    layer = np.zeros((*image.shape[:2], 4), np.uint8)
    is_shadow = rng.random() < 0.6
    shear, height = (rng.normal(0, 0.7), rng.normal(0, 0.2)) if is_shadow else (0, -1)
    for sprite, (left, _, _, bottom) in zip(sprites, boxes, strict=True):
        part = sprite[int(rng.uniform(0.2 if is_shadow else 0.6, 1) * len(sprite)) :]
        cast = np.array([[1, shear, left - shear * len(part)], [0, height, bottom - 2 - height * len(part)]], float)
        layer = np.maximum(layer, cv2.warpAffine(part, cast, image.shape[1::-1]))
    fading = rng.uniform(0.3, 0.8) * np.diag([1.0 - is_shadow] * 3 + [1.0])
    paste(image, np.asarray(cv2.transform(cv2.blur(layer, (3, 3)), fading)))
    return layer[..., 3] > 100


def found_mask(
    rng: np.random.Generator,
    true: Bool[np.ndarray, "h w"],
    is_false: Bool[np.ndarray, "h w"],
    size_px: int,
    faults: float = 1.0,
) -> Bool[np.ndarray, "h w"]:
    """Add rounded outlines, filled gaps, ghosts, holes, and the gaps that poles and rails leave.

    ``faults`` scales the probability of ghosts, holes and poles.
    """

    def noise(scale: int) -> Float[np.ndarray, "h w"]:
        rows, columns = (min(128, 2 + 60 * side // size_px) for side in true.shape)
        return resize_linear(MovingNoise(rng, scale)()[:rows, :columns], true.shape)

    soft = cv2.GaussianBlur((true | is_false).astype(np.float32), (0, 0), rng.uniform(0.5, 1.4))
    mask = soft * (1 + rng.uniform(0, 0.2) * noise(2)) > rng.uniform(0.3, 0.55)
    mask = true.copy() if rng.random() < 0.25 else mask
    if rng.random() < 0.3:
        kernel = np.ones((3, int(log_uniform(rng, 0.04, 0.4) * size_px) | 1), np.uint8)
        mask |= (cv2.morphologyEx(mask.view(np.uint8), cv2.MORPH_CLOSE, kernel) > 0) & (noise(4) > -0.5)
    if faults < 1 and rng.random() > faults:
        return np.asarray(mask)
    if rng.random() < 0.15:  # where the objects were when the plate began
        shift = np.c_[np.eye(2), rng.normal(0, (0.22, 0.1)) * size_px]
        mask |= (cv2.warpAffine(soft, shift, soft.shape[::-1]) > 0.5) & (noise(5) > -1)
    if rng.random() < 0.15:
        mask |= noise(4) + 3 * np.minimum(cv2.blur(soft, (size_px // 2 + 1,) * 2), 0.3) > rng.uniform(1.7, 2.6)
    if rng.random() < 0.3:
        mask &= noise(int(rng.integers(3, 6))) < rng.uniform(0.6, 1.8)
    for _ in range(rng.choice(4, p=(0.7, 0.22, 0.05, 0.03))):
        angle = np.pi / 2 * rng.integers(2) + rng.normal(0, rng.choice([0.03, 0.5]))
        point = rng.uniform(0.25, 0.75, 2) * mask.shape[::-1]
        along = 500 * np.array([np.cos(angle), np.sin(angle)])
        start, end = np.array([point - along, point + along], int).tolist()
        cv2.line(mask.view(np.uint8), start, end, (0,), 1 + int(log_uniform(rng, 0.02, 0.2) * size_px))
    return np.asarray(mask)


def recorded(rng: np.random.Generator, image: Image) -> Image:
    """Change the exposure, contrast and saturation, blur, and compress."""
    if rng.random() < 0.15:
        return image
    saturation = rng.uniform(0.3, 1.2) * (rng.random() < 0.88)
    gain = rng.lognormal(-0.1, 0.3)
    colours = np.c_[gain * (saturation * np.eye(3) + (1 - saturation) / 3), rng.normal(rng.uniform(-20, 35), 3, 3)]
    blurred = cv2.GaussianBlur(cv2.transform(image, colours), (3, 3), rng.uniform(0.3, 0.9))
    encoded = cv2.imencode(".jpg", blurred, [cv2.IMWRITE_JPEG_QUALITY, int(rng.integers(50, 98))])[1]
    return np.asarray(cv2.imdecode(encoded, cv2.IMREAD_COLOR))
