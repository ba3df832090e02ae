"""Real objects, cut out by the default pipeline's masks, and real images to paste them on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import numpy as np
from jaxtyping import UInt8

from model.masks.regions import components
from model.masks.resize import downscale
from model.masks.shapes import Image, Mask
from model.video.predictor import FRAME_RATE, VideoPredictor
from recipes.small_networks import cached_labels
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames, probe
from tasks.prediction.spec import PredictorSpec

_MAX_FRAMES = 25
_STRIDE = 4  # frames
_MAX_SIDE_PX = 640
_MIN_AREA_PX = 2000
_MAX_BORDER = 0.15  # of the sides of an object's box may be the image's border, which leaves a straight edge


class CutOut(NamedTuple):
    """An image, and the mask of its largest object."""

    image: Image
    mask: Mask


def read_images(uses: Mapping[str, str], folder: Path) -> tuple[list[Image], list[CutOut]]:
    """Return frames of all files, and objects of those whose use is ``cut-outs``. ``folder`` keeps their masks."""
    photos = list[Image]()
    cut_outs = list[CutOut]()
    for file, use in uses.items():
        (item,) = discover([file]).items
        images = [downscale(frame.image, _MAX_SIDE_PX) for frame in islice(iterate_frames(item), _MAX_FRAMES)]
        photos += images[:: _MAX_FRAMES - 1]
        if use == "cut-outs":
            masks = cached_labels(folder, file, partial(_masks, images, probe(item).frame_rate or FRAME_RATE))
            cut_outs += _largest_objects(images[::_STRIDE], masks)
    return photos, cut_outs


def _masks(images: list[Image], frame_rate: float) -> list[Mask]:
    return [each.mask for each in _teacher().predict(images, frame_rate)][::_STRIDE]


@cache
def _teacher() -> VideoPredictor:
    return PredictorSpec.choose(subject=True).load().predictor


def _largest_objects(images: list[Image], masks: UInt8[np.ndarray, "n h w"]) -> Iterator[CutOut]:
    for image, mask in zip(images, masks, strict=True):
        for part in sorted(components(mask, _MIN_AREA_PX)[1], key=lambda each: each.area)[-1:]:
            own = np.zeros_like(mask)
            own[part.box] = part.mask
            if own[[0, -1]].sum() + own[:, [0, -1]].sum() < _MAX_BORDER * 2 * sum(part.mask.shape):
                yield CutOut(image, own)
