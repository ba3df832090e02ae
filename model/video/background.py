"""A background model for a static camera: a masked temporal median with its per-pixel spread."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.shapes import Image

IDENTITY = np.eye(2, 3)
"""The affine transform of a camera that has not moved."""

VISIBLE_CHANGE = 32
"""Grey levels by which a pixel must differ between two frames; noise and compression cause less."""

_NUM_SAMPLES = 24
_SPREAD_QUANTILE = 0.8
EVEN_LEVELS = 8.0  # by which a featureless background varies
_CALM_SPREAD = 16.0  # its largest median spread
_EXCLUDED = 1 << 10  # sorts after every grey level
_GAIN_STEP = 4  # the exposure is estimated on every fourth row and column


@dataclass(frozen=True, kw_only=True, eq=False)
class Background:
    """What a scene looks like without its moving objects."""

    plate: UInt8[np.ndarray, "h w 3"]
    """The median colour of each pixel."""
    spread: UInt8[np.ndarray, "h w"]
    """The 80th percentile of its deviation from the plate, which is large on water and foliage."""
    support: UInt8[np.ndarray, "h w"]
    """Fraction of the samples, of 255, in which it was not excluded. At 0, the plate may show an object."""


def evenly_spaced(num_frames: int) -> list[int]:
    """Return the indices of the frames from which the background is estimated."""
    indices: list[int] = np.unique(np.linspace(0, num_frames - 1, _NUM_SAMPLES).round().astype(int)).tolist()
    return indices


def estimate_background(samples: UInt8[np.ndarray, "n h w 3"], excluded: Bool[np.ndarray, "n h w"]) -> Background:
    """Estimate the model from aligned frames. Pixels that are ``excluded``, such as known objects, do not count."""
    count = (~excluded).sum(0)
    penalty = (excluded & (count > 0)).astype(np.int16) * _EXCLUDED
    used = np.where(count > 0, count, len(samples))

    def quantile(values: np.ndarray, fraction: float) -> np.ndarray:
        ordered = np.sort(np.ascontiguousarray(np.moveaxis(values + penalty, 0, -1)))
        rank = np.rint(fraction * (used - 1)).astype(np.intp)
        return np.take_along_axis(ordered, rank[..., None], -1)[..., 0].astype(np.uint8)

    plate = cv2.merge([quantile(samples[..., channel], 0.5) for channel in range(3)])
    deviations = np.stack([difference(sample, match_exposure(plate, sample)) for sample in samples])
    support = (255 * count // len(samples)).astype(np.uint8)
    return Background(plate=plate, spread=quantile(deviations, _SPREAD_QUANTILE), support=support)


def temporal_median(images: Iterable[np.ndarray]) -> np.ndarray:
    """Return the median of a few images by half of a bubble sort, which is many times as fast as ``np.median``."""
    ordered = list(images)
    for end in range(len(ordered) - 1, len(ordered) // 2 - 1, -1):
        for index in range(end):
            first, second = ordered[index : index + 2]
            ordered[index : index + 2] = np.minimum(first, second), np.maximum(first, second)
    return ordered[len(ordered) // 2]


def is_featureless(samples: UInt8[np.ndarray, "n h w 3"]) -> bool:
    """Return whether the plate is flat and calm, like open water or sky. It is then valid however the camera moves.

    A fifth of the plate may show the object that the camera follows, but not at its border, where the ground would.
    """
    plain = estimate_background(samples, np.zeros(samples.shape[:3], bool))
    plate = plain.plate
    border = np.concatenate([plate[0], plate[-1], plate[:, 0], plate[:, -1]])
    is_mostly_flat = np.quantile(np.abs(plate - np.median(border, 0)), 0.8, (0, 1)).max() < 2 * EVEN_LEVELS
    is_flat = plate.std((0, 1)).max() < EVEN_LEVELS or (is_mostly_flat and border.std(0).max() < EVEN_LEVELS)
    return bool(is_flat and np.median(plain.spread) < _CALM_SPREAD)


def match_exposure(image: Image, target: Image) -> Image:
    """Scale each colour channel of ``image`` by its median ratio to ``target``, which undoes changes of exposure."""
    wanted, present = (each[::_GAIN_STEP, ::_GAIN_STEP].transpose(2, 0, 1).reshape(3, -1) for each in (target, image))
    ratios = np.sort((wanted.astype(np.float32, order="C") + 4) / (present + np.float32(4)))  # faster than np.median
    middle = ratios.shape[1] // 2
    return np.asarray(cv2.transform(image, np.diag((ratios[:, middle] + ratios[:, ~middle]) / 2)), np.uint8)


def warp_affine(image: np.ndarray, transform: Float[np.ndarray, "2 3"], fill: Image | None = None) -> np.ndarray:
    """Move an image by an affine transform. What it does not cover is taken from ``fill``, or else from its border."""
    if np.abs(transform - IDENTITY).max() < 1e-6:
        return image
    if fill is None:
        return cv2.warpAffine(image, transform, image.shape[1::-1], borderMode=cv2.BORDER_REPLICATE)
    return cv2.warpAffine(image, transform, image.shape[1::-1], fill.copy(), borderMode=cv2.BORDER_TRANSPARENT)


def difference(first: Image, second: Image) -> UInt8[np.ndarray, "h w"]:
    """Return the largest absolute difference of the three colour channels."""
    red, green, blue = cv2.split(cv2.absdiff(first, second))
    return np.asarray(cv2.max(cv2.max(red, green), blue), np.uint8)


def mean_difference(first: Image, second: Image) -> UInt8[np.ndarray, "h w"]:
    """Return a weighted mean of the absolute differences of the colour channels, which is faster than the largest."""
    return np.asarray(cv2.cvtColor(cv2.absdiff(first, second), cv2.COLOR_RGB2GRAY), np.uint8)
