"""Crowds of one camera's own objects, pasted at the sizes that its perspective gives them."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np

from model.masks import resize_fast
from model.masks.boxes import box_iou
from tasks.footage.rendering.cameras._crowds import Crowd, Sprite, found_mask, paste, recorded, side_effects
from tasks.footage.rendering.cameras._material import CameraObjects

_COUNTS = (1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 4, 5, 7, 10, 16)
_MAX_IOU = 0.55  # two objects cannot stand in one place
_MIN_HEIGHT_PX = 6
_MARGIN_PX = 6
_OTHER_KIND = 0.1  # of the members of a crowd
_FEW = 120  # cut-outs of a kind
_OCCLUDED = 0.15  # of the crowds stand behind something broad, such as a sign
_ANY_SIZE = 0.1  # of the crowds ignore the perspective, as people on a balcony do


def camera_crowd(rng: np.random.Generator, camera: CameraObjects, stand_ins: Sequence[Sprite] = ()) -> Crowd:
    """Return a frame with one group of objects, the lower ones in front.

    ``stand_ins`` of a similar shape replace some of them: the more, the fewer cut-outs the camera has.
    """
    image = camera.plates[int(rng.integers(len(camera.plates)))].copy()
    sprites, boxes = _arranged(rng, camera, stand_ins)
    limits = np.array(image.shape[1::-1])
    start = boxes[:, :2].min(0) - _MARGIN_PX
    end = boxes[:, 2:].max(0) + _MARGIN_PX
    canvas = np.asarray(cv2.getRectSubPix(image, (end - start).tolist(), ((start + end - 1) / 2).tolist()), np.uint8)
    own = np.zeros(canvas.shape[:2], np.uint8)
    local = boxes - np.tile(start, 2)
    is_false = side_effects(rng, canvas, sprites, local) if rng.random() < 0.5 else own > 0
    for index in np.argsort(boxes[:, 3]):
        left, top, right, bottom = local[index]
        sprite = sprites[index]
        place = np.s_[top:bottom, left:right]
        paste(canvas[place], _without_rim(sprite, own[place] > 0))
        own[place][sprite[..., 3] > 110] = index + 1
    first = start.clip(0, limits)
    last = end.clip(0, limits)
    view, part = (np.s_[a[1] : b[1], a[0] : b[0]] for a, b in ((first, last), (first - start, last - start)))
    ids = np.zeros(image.shape[:2], np.uint8)
    mask = np.zeros(image.shape[:2], bool)
    image[view] = (recorded(rng, canvas) if rng.random() < 0.5 else canvas)[part]
    ids[view] = own[part]
    mask[view] = found_mask(rng, own > 0, is_false, max(sprites[0].shape), 0.5)[part]
    if rng.random() < _OCCLUDED:
        centre = rng.uniform(boxes[0, :2], boxes[0, 2:])
        reach = rng.uniform(0.1, 0.3, 2) * len(sprites[0])
        left, top, right, bottom = np.r_[centre - reach, centre + reach].clip(0).astype(int)
        mask[top:bottom, left:right] = False
    return Crowd(image=image, mask=mask, ids=ids, boxes=np.vstack([np.zeros(4), boxes.clip(0, np.tile(limits, 2))]))


def _arranged(
    rng: np.random.Generator, camera: CameraObjects, stand_ins: Sequence[Sprite]
) -> tuple[list[Sprite], np.ndarray]:
    """Return objects and their boxes. The first is in view, and each further one stands near an earlier one."""
    weights = np.array([len(kind.specimens) for kind in camera.kinds]) ** 0.7  # a rare kind gets more than its share
    main, other = (camera.kinds[index] for index in rng.choice(len(weights), 2, p=weights / weights.sum()))
    rows, columns = camera.plates[0].shape[:2]
    zoom = rng.lognormal(0, 0.4 * (rng.random() < _ANY_SIZE))
    sprites = list[Sprite]()
    boxes = list[list[int]]()
    for _ in range(rng.choice(_COUNTS)):
        kind = other if boxes and rng.random() < _OTHER_KIND else main
        choices = [kind.specimens[index] for index in rng.integers(len(kind.specimens), size=3).tolist()]
        if boxes:
            left, top, right, bottom = boxes[rng.integers(len(boxes))]
            row = bottom + (bottom - top) * rng.normal(
                0, rng.choice([0.1 / max(1, 2 * kind.slope), 0.45 / max(1, 1.5 * kind.slope)])
            )
        else:
            row = choices[0].bottom_px + choices[0].height_px * (rng.lognormal(0, 0.4) - 1) / max(0.4, kind.slope)
        specimen = choices[int(np.argmin([abs(each.bottom_px - row) for each in choices]))]
        scale = np.clip(1 + kind.slope * (row - specimen.bottom_px) / specimen.height_px, 0.2, 4)
        is_replaced = stand_ins and rng.random() < _FEW / (1.3 * _FEW + len(kind.specimens))
        sprite = _similar(rng, specimen.sprite, stand_ins) if is_replaced else specimen.sprite
        sprite = _varied(rng, sprite, min(1.3 * rows, zoom * scale * specimen.height_px))
        height, width = sprite.shape[:2]
        if boxes:
            column = (left + right + rng.choice([-1, 1]) * rng.uniform(0.15, 1.15) * (right - left + width)) / 2
        else:
            column = rng.uniform(0, columns)
            row = np.clip(row, height / 2, rows + height / 2)
        x = round(column - width / 2)
        y = round(row)
        box = [x, y - height, x + width, y]
        if not boxes or box_iou(np.array([box], float), np.array(boxes, float)).max() < _MAX_IOU:
            sprites.append(sprite)
            boxes.append(box)
    return sprites, np.array(boxes)


def _similar(rng: np.random.Generator, sprite: Sprite, others: Sequence[Sprite]) -> Sprite:
    drawn = (others[index] for index in rng.integers(len(others), size=8).tolist())
    return next(
        (each for each in drawn if 0.7 < each.shape[1] / len(each) * len(sprite) / sprite.shape[1] < 1.45), sprite
    )


def _varied(rng: np.random.Generator, sprite: Sprite, height_px: float) -> Sprite:
    """Return a sprite at about this height, at times mirrored and in other colours."""
    rows = max(_MIN_HEIGHT_PX, round(height_px * rng.lognormal(0, 0.04)))
    sprite = resize_fast(
        sprite, (rows, max(3, round(rows * sprite.shape[1] / len(sprite) * rng.lognormal(0.03, 0.11))))
    )
    colours = np.eye(4)
    if rng.random() < 0.5:
        colours[:3, :3] = np.eye(3)[rng.permutation(3)] * rng.lognormal(rng.normal(-0.05, 0.3), 0.05, 3)
    return np.asarray(cv2.transform(cv2.flip(sprite, 1) if rng.random() < 0.5 else sprite, colours))


def _without_rim(sprite: Sprite, covers: np.ndarray) -> Sprite:
    """Fade a sprite's rim where it covers another object: the ground that shows there would give its outline away."""
    if not covers.any():
        return sprite
    inner = cv2.blur(sprite[..., 3], (3, 3), borderType=cv2.BORDER_CONSTANT) / np.float32(255)
    return np.asarray(sprite * np.where(covers, inner**3, 1)[..., None], np.uint8)
