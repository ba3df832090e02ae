"""Composes training samples: crops of keyframes, into which cut-outs are pasted as shrunken crowds.

A sample is a pure function of its seed, so a batch does not depend on the number of workers. The labelled keyframes
of a round lie in one temporary file that the workers of a node share.
"""

from __future__ import annotations

import math
import os
import socket
import tempfile
import weakref
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

import cv2
import numpy as np
from jaxtyping import Float, UInt8
from torch import distributed as dist

from model.losses.instances import cell_ids, instance_targets
from model.masks.boxes import boxes_of
from model.masks.ids import object_extents
from model.masks.regions import Region
from model.masks.resize import resize_area, resize_linear
from model.masks.shapes import Image
from model.networks.foreground_network import CELL_PX
from tasks.base.errors import TrainingError
from tasks.training.detector.labels import MAX_LABELS, WEIGHT_UNIT, CutOut, LabelledFrame

_Value = TypeVar("_Value")

WindowLabels = tuple[Sequence[LabelledFrame], Sequence[Sequence[CutOut]]]
"""The keyframes of a window, and the cut-outs of each of its tracks."""

# fractions of the samples
_ON_OBJECT = 0.5
_ON_CLUTTER = 0.2
_SHRUNK = 0.25
_WITHOUT_PLATE = 0.3  # so that appearance alone must do
_WITH_CROWD = 0.7
_WITH_GHOSTS = 0.1  # objects that have left, and that the plate still shows
_WITH_LABELS = 0.2  # multiplies _SHRUNK and _WITH_CROWD: people's labels already show the small and the crowded objects

# fractions of the crowds
_SHRUNK_CROWD = 0.6
_BLURRED = 0.3

# fractions of the pasted objects
_BESIDE_ANOTHER = 0.6
_FAINT = 0.2
_IN_PLATE = 0.4  # like a slow object, which the median has absorbed

_MIN_ZOOM = 0.4
_MIN_PASTED_ZOOM = 0.35
_MIN_PASTED_PX = 7.0
_MAX_PASTED = 12
_MAX_PASTED_AREA = 0.6  # of the crop
_SMALL_AREA_PX = 300  # the pixels of smaller objects count more
_MAX_SMALL_WEIGHT = 4.0


class _Stored(NamedTuple):
    keyframe: LabelledFrame
    """Without the rows of its planes."""
    start: int
    num_bytes: int


class RoundMaterial:
    """The keyframes of a round, on disk, and the cut-outs of its tracks. All workers must create it together."""

    def __init__(self, windows: Iterable[WindowLabels], num_annotated: int = 0, fraction: float = 0.0) -> None:
        """People have labelled the first ``num_annotated`` keyframes, which get ``fraction`` of the samples.

        Raises TrainingError if the temporary folder is full.
        """
        self.num_annotated = num_annotated
        self._fraction = fraction
        self._descriptor, is_writer = _open_shared_file()
        weakref.finalize(self, os.close, self._descriptor)
        self._keyframes = list[_Stored]()
        self.cut_outs = list[Sequence[CutOut]]()
        self.num_labels = 0
        start = 0
        for keyframes, cut_outs in windows:
            self.cut_outs += cut_outs
            for keyframe in keyframes:
                planes = keyframe.planes
                if is_writer:
                    self._append(planes.tobytes())
                self._keyframes.append(_Stored(keyframe._replace(planes=planes[:0].copy()), start, planes.nbytes))
                self.num_labels += len(keyframe.objects)
                start += planes.nbytes
        of_all_workers(None)  # waits for the writer

    def __len__(self) -> int:
        return len(self._keyframes)

    def draw(self, rng: np.random.Generator) -> LabelledFrame:
        """Return a random keyframe. However many pseudo-labels there are, they do not crowd out the others."""
        first, stop = 0, len(self)
        if 0 < self.num_annotated < stop:
            first, stop = (0, self.num_annotated) if rng.random() < self._fraction else (self.num_annotated, stop)
        return self[first + int(rng.integers(stop - first))]

    def __getitem__(self, index: int) -> LabelledFrame:
        keyframe, start, num_bytes = self._keyframes[index]
        planes = np.frombuffer(os.pread(self._descriptor, num_bytes, start), np.uint8)
        return keyframe._replace(planes=planes.reshape(-1, *keyframe.planes.shape[1:]))

    def _append(self, content: bytes) -> None:
        try:
            with open(self._descriptor, "ab", closefd=False) as file:
                file.write(content)
        except OSError as error:
            raise TrainingError(
                f"the keyframes do not fit into {tempfile.gettempdir()} ({error.strerror}): expected up to 3 GB of "
                "free space there; free it, or set TMPDIR to a larger folder, and run the same command again"
            ) from error


def of_all_workers(value: _Value) -> list[_Value]:
    """Return the value that each worker has passed, in the order of their ranks."""
    if not dist.is_initialized():
        return [value]
    values = [value] * dist.get_world_size()
    dist.all_gather_object(values, value)
    return values


def _open_shared_file() -> tuple[int, bool]:
    """Return a descriptor of the file of this node's first worker, and whether that is this one.

    The file loses its name at once, so that it ends with the last process that has it open.
    """
    host = socket.gethostname()
    with tempfile.NamedTemporaryFile(prefix="gwm_keyframes_") as own:
        names = of_all_workers((host, own.name))
        first = next(name for other_host, name in names if other_host == host and Path(name).exists())
        descriptor = os.open(first, os.O_RDWR)
        of_all_workers(None)  # waits until all have opened it
    return descriptor, first == own.name


@dataclass(eq=False)
class _Crop:
    image: Image
    plate: Image
    ids: UInt8[np.ndarray, "h w"]
    weights: UInt8[np.ndarray, "h w"]
    boxes: Float[np.ndarray, "256 4"]
    """By id, with the parts that pasted objects hide."""


def compose(material: RoundMaterial, side_px: int, rng: np.random.Generator) -> dict[str, np.ndarray]:
    """Return a sample for ``Detector.training_loss``."""
    keyframe = material.draw(rng)
    altered = _WITH_LABELS if material.num_annotated else 1.0
    crop = _crop(keyframe, side_px, rng, altered * _SHRUNK)
    has_plate = rng.random() > _WITHOUT_PLATE and not np.array_equal(crop.image, crop.plate)
    if material.cut_outs and rng.random() < _WITH_GHOSTS:
        for sprite, centre in _crowd(material.cut_outs, side_px, rng):
            _blend(crop.plate, sprite, centre - np.array(sprite.shape[1::-1]) / 2, min(1.0, rng.uniform(0.5, 1.5)))
    if material.cut_outs and rng.random() < altered * _WITH_CROWD:
        for number, (sprite, centre) in enumerate(_crowd(material.cut_outs, side_px, rng), MAX_LABELS + 1):
            _paste(crop, sprite, centre, number, rng)
        if rng.random() < _BLURRED:
            sigma_px = rng.uniform(0.4, 0.9)
            crop.image, crop.plate = (cv2.GaussianBlur(each, (0, 0), sigma_px) for each in (crop.image, crop.plate))
    weights = crop.weights / np.float32(WEIGHT_UNIT)
    ids = cell_ids(crop.ids)
    cells = instance_targets(ids, np.ones(ids.shape, bool), crop.boxes / CELL_PX)
    cells[0] = np.where(ids > 0, 1, resize_area(weights, ids.shape))
    by_id = np.clip(_SMALL_AREA_PX / np.bincount(crop.ids.ravel()).clip(1), 1, _MAX_SMALL_WEIGHT).astype(np.float32)
    by_id[0] = 1
    mean, gain = keyframe.tone
    return {
        "image": crop.image,
        "plate": crop.plate if has_plate else crop.image,
        "tone": np.array([rng.normal(mean, 0.08), gain * rng.normal(1, 0.12)], np.float32),
        "mask": crop.ids > 0,
        "weights": weights * by_id[crop.ids],
        "cells": cells,
    }


def _crop(keyframe: LabelledFrame, side_px: int, rng: np.random.Generator, shrunk: float) -> _Crop:
    """Cut a square around a label, around clutter or anywhere. What lies outside the frame does not count."""
    zoom = _log_uniform(rng, _MIN_ZOOM, 1) if rng.random() < shrunk else math.exp(rng.normal(0, 0.15))
    side = round(side_px / zoom)
    limits = np.array(keyframe.planes.shape[1::-1])
    draw = rng.random()
    places = keyframe.objects if draw < _ON_OBJECT else keyframe.clutter[: None if draw > 1 - _ON_CLUTTER else 0]
    centre = rng.choice(places) + side * rng.uniform(-0.35, 0.35, 2) if len(places) else rng.random(2) * limits
    left, top = np.clip(centre - side / 2, np.minimum(0, limits - side), np.maximum(0, limits - side)).astype(int)
    inside = keyframe.planes[max(top, 0) : top + side, max(left, 0) : left + side]
    margins = (max(-top, 0), side - len(inside) - max(-top, 0), max(-left, 0), side - inside.shape[1] - max(-left, 0))
    is_mirrored = rng.random() < 0.5

    def resized(planes: np.ndarray, border: int, interpolation: int) -> np.ndarray:
        square = cv2.resize(cv2.copyMakeBorder(planes, *margins, border), (side_px, side_px), None, 0, 0, interpolation)
        return cv2.flip(square, 1) if is_mirrored else square

    smooth = cv2.INTER_AREA if zoom < 0.8 else cv2.INTER_LINEAR
    image, plate = (resized(inside[..., start : start + 3], cv2.BORDER_REPLICATE, smooth) for start in (0, 3))
    ids, weights = (resized(inside[..., plane], cv2.BORDER_CONSTANT, cv2.INTER_NEAREST_EXACT) for plane in (6, 7))
    boxes = np.zeros((256, 4))
    for number, extent in object_extents(ids).items():
        boxes[number] = extent.left, extent.top, extent.right, extent.bottom
    if keyframe.boxes is not None:
        drawn = ((keyframe.boxes - (left, top, left, top)) * side_px / side).clip(0, side_px)
        mirrored = np.column_stack([side_px - drawn[:, 2], drawn[:, 1], side_px - drawn[:, 0], drawn[:, 3]])
        boxes[1 : len(drawn) + 1] = mirrored if is_mirrored else drawn
    return _Crop(image, plate, ids, weights, boxes)


def _crowd(
    cut_outs: Sequence[Sequence[CutOut]], side_px: int, rng: np.random.Generator
) -> list[tuple[Float[np.ndarray, "_ _ 4"], np.ndarray]]:
    """Return sprites with their centres. Those that stand further down come later, and hide the others."""
    zoom = _log_uniform(rng, _MIN_PASTED_ZOOM, 1.1) if rng.random() < _SHRUNK_CROWD else 1.0
    members = list[tuple[np.ndarray, np.ndarray]]()
    area_px = 0
    for _ in range(int(_log_uniform(rng, 1, _MAX_PASTED + 1))):
        views = cut_outs[int(rng.integers(len(cut_outs)))]
        view = views[int(rng.integers(len(views)))]
        scale = max(zoom * math.exp(rng.normal(0, 0.15)), min(1, _MIN_PASTED_PX / max(view.shape[:2])))
        size = max(3, round(scale * len(view))), max(3, round(scale * view.shape[1] * math.exp(rng.normal(0, 0.08))))
        area_px += size[0] * size[1]
        if members and area_px > _MAX_PASTED_AREA * side_px**2:
            break
        sprite = (resize_area if scale < 1 else resize_linear)(view.astype(np.float32), size)
        sprite[..., :3] *= np.exp(rng.normal(0, 0.12) + rng.normal(0, 0.03, 3)).astype(np.float32)
        centre = rng.uniform(0, side_px, 2)
        if members and rng.random() < _BESIDE_ANOTHER:
            angle = rng.uniform(0, 2 * math.pi)
            step = rng.uniform(0.5, 1.1) * np.array([size[1] * math.cos(angle), size[0] * math.sin(angle)])
            centre = members[rng.integers(len(members))][1] + step
        members.append((sprite.clip(0, 255)[:, :: rng.choice([-1, 1])], centre))
    return sorted(members, key=lambda each: each[1][1] + len(each[0]) / 2)


def _paste(
    crop: _Crop, sprite: Float[np.ndarray, "h w 4"], centre: np.ndarray, number: int, rng: np.random.Generator
) -> None:
    sides = np.array(sprite.shape[1::-1])
    corner = centre - sides / 2
    region = _blend(crop.image, sprite, corner, rng.uniform(0.5, 1) if rng.random() < _FAINT else 1.0)
    if not region.area:
        return
    crop.ids[region.box][region.mask] = number
    crop.weights[region.box][region.mask] = WEIGHT_UNIT
    crop.boxes[number] = boxes_of([Region.around(region.left, region.top, region.mask)])[0]
    if rng.random() < _IN_PLATE:
        step = rng.normal(0, 0.15, 2) * sides
        for moment in (-1, 0, 1):
            _blend(crop.plate, sprite, corner + moment * step, 0.5)


def _blend(image: Image, sprite: Float[np.ndarray, "h w 4"], corner: np.ndarray, opacity: float) -> Region:
    """Draw a sprite onto an image, and return the pixels that it covers."""
    left, top = np.rint(corner).astype(int).tolist()
    part = sprite[max(0, -top) : max(0, len(image) - top), max(0, -left) : max(0, image.shape[1] - left)]
    region = Region(max(0, left), max(0, top), part[..., 3] > 127)
    below = image[region.box]
    image[region.box] = below + part[..., 3:] * (opacity / 255) * (part[..., :3] - below) + 0.5
    return region


def _log_uniform(rng: np.random.Generator, low: float, high: float) -> float:
    return math.exp(rng.uniform(math.log(low), math.log(high)))
