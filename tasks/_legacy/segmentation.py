"""Functions on masks, images and workers whose successors take other arguments."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Float
from torch import Tensor

from model.masks import CLICK_RADIUS, Image, Mask, Pixel
from model.masks.soft import paste_masks
from tasks.compute.shares import Needs
from tasks.errors import InputError
from tasks.prediction import PredictorSpec
from tasks.segmentation.results._png import png_bytes
from tasks.training.adaptation import AdaptationOptions
from tasks.visualisation.pictures import resized


def needs_of_clip(estimator: str | None, *, trains: bool = False) -> Needs:
    """Return the resources of one worker."""
    return PredictorSpec(estimator=estimator, adaptation=AdaptationOptions() if trains else None).needs


def put_back(part: Float[Tensor, "h w"], box: Float[Tensor, " 4"], size: tuple[int, int]) -> Float[Tensor, "H W"]:
    """Return the mask of a whole frame, given that of a box in fractions of the frame."""
    return paste_masks(part[None], box[None], size)[0]


def spot(point: Pixel, size: tuple[int, int], radius: int = CLICK_RADIUS) -> Mask:
    """Return a disc around a click."""
    return np.asarray(cv2.circle(np.zeros(size, np.uint8), point, radius, (1,), cv2.FILLED), bool)


def encode_png(picture: Image) -> bytes:
    """Encode a grey image [H, W] or a BGR image [H, W, 3]."""
    return png_bytes(picture if picture.ndim == 2 else np.ascontiguousarray(picture[..., ::-1]))


def contact_strip(
    pictures: Sequence[Image], *, height: int = 180, gap_px: int = 4, background: tuple[int, int, int] = (255, 255, 255)
) -> Image:
    """Set images side by side at one height."""
    if not pictures:
        raise InputError("contact_strip got no image: expected at least one")
    gap = np.full((height, gap_px, 3), background, np.uint8)
    parts = [part for picture in pictures for part in (gap, resized(picture, height=height))]
    return np.concatenate(parts[1:], axis=1)
