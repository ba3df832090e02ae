"""Finds the main object of a photo with the bundled head, in one or two passes of DINOv2."""

from __future__ import annotations

from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, crop_mask, paste_masks, roi_slices
from model.methods.base import Method
from model.types import Segmentation
from model.video.cache import MeasurementCache, segment_at
from model.video.cues.trained import rois_around, segment_roi
from model.video.keyframes import Keyframes
from model.video.masks import as_tensor

_SIZE = (192, 256)  # of the mask of a photo in 4:3
_MAX_CROP_AREA = 0.6  # of the photo; a second pass on a larger crop would show nothing new


class Photo(NamedTuple):
    """The foreground of a single image, and the features of its last pass, which tell its objects apart."""

    mask: Float[Tensor, "h w"]
    keyframes: Keyframes | None = None
    warnings: tuple[str, ...] = ()


def main_object(head: Method, image: Image, cache: MeasurementCache | None) -> Photo:
    """Return the main object. A small one is segmented again in a crop around it."""

    def segment(roi: Float[Tensor, " 4"]) -> Photo:
        found = _segment_crop(head, image, roi, cache, allows_bfloat16=True)
        objects = found.probabilities[0, -2:].sum(0).cpu()  # those that cannot move, and those that can
        size = similar_size(image.shape[0], image.shape[1], _SIZE)
        return _photo(paste_masks(_surest_regions(objects)[None], roi[None], size)[0], roi, found)

    whole = segment(WHOLE_FRAME)
    roi = rois_around([whole.mask], 1.0)[0]
    return whole if (roi[2:] - roi[:2]).prod() > _MAX_CROP_AREA else segment(roi)


def learned_objects(model: Method, image: Image, cache: MeasurementCache) -> Photo:
    """Return the objects that a user's model knows, which may be none. A first pass finds the ROI for a second one."""
    roi = rois_around([segment_roi(model, image, WHOLE_FRAME, cache)], 1.0)[0]
    mask = segment_roi(model, image, roi, cache)
    return _photo(mask, roi, _segment_crop(model, image, roi, cache)) if model.frozen_tokens else Photo(mask)


def _segment_crop(
    head: Method, image: Image, roi: Tensor, cache: MeasurementCache | None, *, allows_bfloat16: bool = False
) -> Segmentation:
    assert head.frozen_tokens is not None
    crop = image[roi_slices(image.shape, roi)]
    size = head.frozen_tokens.input_size(*crop.shape[:2])
    return segment_at(head, as_tensor(crop)[None], size, cache, allows_bfloat16=allows_bfloat16)


def _photo(mask: Float[Tensor, "h w"], roi: Float[Tensor, " 4"], found: Segmentation) -> Photo:
    assert found.features is not None
    objectness = crop_mask(mask, roi, found.features.shape[2:])[None]
    size = (mask.shape[0], mask.shape[1])
    keyframes = Keyframes(indices=[0], rois=roi[None], features=found.features, objectness=objectness, size=size)
    return Photo(mask, keyframes)


def _surest_regions(soft: Float[Tensor, "h w"]) -> Float[Tensor, "h w"]:
    """Remove the regions whose highest logit is less than half that of the best one."""
    count, labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))
    peaks = np.zeros(count)
    np.maximum.at(peaks, labels, soft.logit(1e-7).numpy())
    return soft * torch.from_numpy((labels == 0) | (2 * peaks >= peaks.max())[labels])
