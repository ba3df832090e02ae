"""The real footage of which scenes are made: photographs, videos with pseudo-labels, and cut-outs of objects."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.regions import Region, regions_in
from model.masks.shapes import Image
from model.video.registration import CameraStep
from recipes.cameras.noise import COLUMNS, ROWS, log_uniform

CutOut = Sequence[UInt8[np.ndarray, "h w 4"]]
"""Consecutive RGBA images of one object, all of one size. Their colours are premultiplied by alpha."""

_MIN_AREA_PX = 350
_CUT_OUT_FRAMES = (6, 24)
_MAX_SIDE_PX = 160


@dataclass(frozen=True, kw_only=True, eq=False)
class LabelledVideo:
    """Frames with pseudo-labels, which are not 0 on objects."""

    images: Sequence[Image]
    labels: Sequence[UInt8[np.ndarray, "h w"]]
    frame_rate: float
    steps: Sequence[CameraStep] = ()
    """From each frame to the next, if the camera moves."""


class Specimen(NamedTuple):
    """A cut-out, and where it stood in a frame of the working resolution."""

    sprite: UInt8[np.ndarray, "h w 4"]
    height_px: float
    bottom_px: float


@dataclass(frozen=True, kw_only=True, eq=False)
class CameraKind:
    """Objects of a similar shape, such as people or cars. Their height grows by ``slope`` per row of their feet."""

    specimens: Sequence[Specimen]
    slope: float


@dataclass(frozen=True, kw_only=True, eq=False)
class CameraObjects:
    """What one camera has seen, and its empty views at the working resolution."""

    kinds: Sequence[CameraKind]
    plates: Sequence[Image]


@dataclass(frozen=True, kw_only=True, eq=False)
class Material:
    """What scenes and crowds are made of. Only ``photos`` must not be empty."""

    photos: Sequence[Image]
    videos: Sequence[LabelledVideo] = ()
    cut_outs: Sequence[CutOut] = ()
    cameras: Sequence[CameraObjects] = ()

    def random_crop(self, rng: np.random.Generator, margin_px: int = 0) -> Image:
        """Return part of a photograph at the size of a scene plus a margin, in its own or in swapped colours."""
        photos = (self.photos[index] for index in rng.integers(len(self.photos), size=2).tolist())
        size = (COLUMNS + 2 * margin_px, ROWS + 2 * margin_px)
        crops = (sampled(photo, random_view(rng, photo.shape, size), size) for photo in photos)
        crop = max(crops, key=lambda each: cv2.norm(each[2:], each[:-2], cv2.NORM_L1))  # many are out of focus
        return np.ascontiguousarray(crop[..., rng.permutation(3)]) if rng.random() < 0.2 else crop


def random_view(
    rng: np.random.Generator, shape: tuple[int, ...], size: tuple[int, int], centre: Sequence[float] | None = None
) -> Float[np.ndarray, "2 3"]:
    """Return the transform from a view of ``size`` (columns, rows) into an image. The view includes ``centre``."""
    sides = np.array(shape[1::-1])
    scale = min(log_uniform(rng, 0.9, 2.4), *(sides / size))
    extent = scale * np.array(size)
    corner = rng.uniform(0, 1, 2) * (sides - extent) if centre is None else centre - rng.uniform(0.1, 0.9, 2) * extent
    left, top = np.clip(corner, 0, np.maximum(0, sides - extent)) + (scale - 1) / 2
    is_mirrored = rng.random() < 0.5
    return np.array([[-scale, 0, left + extent[0] - scale] if is_mirrored else [scale, 0, left], [0, scale, top]])


def sampled(image: Image, view: Float[np.ndarray, "2 3"], size: tuple[int, int]) -> Image:
    """Return the pixels of a ``random_view``."""
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return np.asarray(cv2.warpAffine(image, view, size, None, flags, cv2.BORDER_REFLECT), np.uint8)


def cut_outs(images: Sequence[Image], ids: Sequence[UInt8[np.ndarray, "h w"]]) -> Iterator[CutOut]:
    """Yield the runs of frames in which a tracked object is whole: inside the frame, compact and of a steady area."""
    runs: dict[int, list[tuple[Image, Region]]] = {}
    for image, labels in zip([*images, images[-1]], [*ids, 0 * ids[-1]], strict=True):
        regions = {number: each for number, each in regions_in(labels).items() if _is_whole(each, labels.shape)}
        for number, run in list(runs.items()):
            is_steady = number in regions and 0.8 < regions[number].area / run[-1][1].area < 1.25
            if not is_steady or len(run) == _CUT_OUT_FRAMES[1]:
                yield from [_stacked(run)] if len(runs.pop(number)) >= _CUT_OUT_FRAMES[0] else []
        for number, region in regions.items():
            runs.setdefault(number, []).append((image, region))


def animated_cut_out(rng: np.random.Generator, image: Image, ids: UInt8[np.ndarray, "h w"]) -> CutOut | None:
    """Return the only object of a photograph, bent by a travelling wave; None if it is not whole or not alone."""
    regions = list(regions_in(ids).values())
    if len(regions) != 1 or not _is_whole(regions[0], ids.shape):
        return None
    (sprite,) = _stacked([(image, regions[0])])
    margin = 1 + max(sprite.shape) // 25
    sprite = np.pad(sprite, ((margin, margin), (margin, margin), (0, 0)))
    grid = np.dstack(list(np.indices(sprite.shape[:2], np.float32)[::-1]))
    phases = grid @ rng.normal(0, 4 / max(sprite.shape), (2, 2))
    waves = (margin * np.sin(phases + time) for time in np.linspace(0, 4, _CUT_OUT_FRAMES[0] + 2))
    return [np.asarray(cv2.remap(sprite, (grid + each).astype(np.float32), None, 1), np.uint8) for each in waves]


def mask_core(mask: Bool[np.ndarray, "h w"]) -> Bool[np.ndarray, "h w"]:
    """Return a pseudo-label without its rim, which often shows the background. Unlike erosion, it keeps thin parts."""
    soft = cv2.GaussianBlur(mask.astype(np.float32), (7, 7), 1.3)
    return np.asarray(mask & (soft > 0.82 * cv2.dilate(soft, np.ones((5, 5), np.uint8))))


def _is_whole(region: Region, size: tuple[int, ...]) -> bool:
    return region.is_inside(size) and region.area > max(_MIN_AREA_PX, 0.25 * region.mask.size)


def _stacked(run: Sequence[tuple[Image, Region]]) -> CutOut:
    """Align the regions by their centroids."""
    corners = np.array([(region.left, region.top) - region.centre for _, region in run])
    corners = np.rint(corners - corners.min(0)).astype(int)
    columns, rows = (corners + [region.xywh[2:] for _, region in run]).max(0)
    frames = np.zeros((len(run), rows, columns, 4), np.uint8)
    scale = min(1, _MAX_SIDE_PX / max(rows, columns))
    for frame, (left, top), (image, region) in zip(frames, corners.tolist(), run, strict=True):
        inner = mask_core(np.pad(region.mask, 3))[3:-3, 3:-3]
        pixels = np.dstack([image[region.box], np.full(inner.shape, 255, np.uint8)]) * inner[..., None]
        frame[Region(left, top, region.mask).box] = pixels
    return [np.asarray(cv2.resize(frame, None, None, scale, scale, cv2.INTER_AREA), np.uint8) for frame in frames]
