"""Mask quality: the label-free score by which the promotion gate ranks models.

Each part misleads on its own. Feature coherence does not resolve boundaries, so it favours oversized masks and any head
on the same features. Edge contrast does not notice a missing limb. Neither knows which objects move. Optical flow and a
teacher's masks include shadows and spray, so they decide only where the objects are, and not where they end.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, crop_mask

_EDGE_SIZE = (256, 448)
_HALF_CONTRAST = 60.0  # the Sobel response that scores 0.5: a step of 15 levels in 8-bit CIELAB


def edge_contrast(mask: Bool[Tensor, "h w"], image: Image) -> float:
    """Return the mean colour gradient across the mask's boundary, saturated to 0..1. Any object has edges."""
    size = similar_size(image.shape[0], image.shape[1], _EDGE_SIZE)
    lab = cv2.cvtColor(cv2.resize(image, size[::-1], interpolation=cv2.INTER_AREA), cv2.COLOR_RGB2Lab)
    gradient, normal = (
        np.stack([cv2.Sobel(each, cv2.CV_32F, *order) for order in ((1, 0), (0, 1))])
        for each in (lab, crop_mask(mask.float(), WHOLE_FRAME, size).numpy())
    )
    length = np.linalg.norm(normal, axis=0).round(3)  # resizing leaves rounding errors inside a mask
    across = np.linalg.norm((gradient * normal[..., None]).sum(0), axis=2) / length.clip(1e-3)
    return float((length * across / (across + _HALF_CONTRAST)).sum() / max(length.sum(), 1e-3))


_TEMPERATURE = 0.1  # of the softmax over cosine similarities


def feature_coherence(
    mask: Bool[Tensor, "h w"],
    features: Float[Tensor, "c rows columns"],
    roi: Float[Tensor, " 4"],
) -> float:
    """Return the soft IoU of a mask with its leave-one-out prediction from similar patches, 0..1.

    A mask loses by a part of an object that it leaves out, and by water, smoke or shadow that it takes in. Optical flow
    and a teacher's masks have these errors themselves, so scores that rest on them prefer the teacher to a better
    model. Patches do not resolve boundaries, so a mask that is a few pixels too wide loses nothing.

    Args:
        mask: the mask of a whole frame.
        features: patch features of the region of interest.
        roi: its left, top, right and bottom, as fractions of the frame.
    """
    unit = F.normalize(features.float().flatten(1), dim=0).cpu()
    patches = crop_mask(mask.float(), roi, features.shape[1:]).flatten()
    predicted = (unit.T @ unit / _TEMPERATURE).fill_diagonal_(-float("inf")).softmax(1) @ patches
    return _iou(patches, predicted)


def _iou(first: Tensor, second: Tensor) -> float:
    return float(first.minimum(second).sum()) / max(float(first.maximum(second).sum()), 1e-6)


Masks = Bool[np.ndarray, "t h w"]

_EDGE_WEIGHT = 1 / 3  # more favours undersized masks, and less oversized ones
_TOLERANCE = 0.05  # of the frame's longer side


@dataclass(frozen=True, kw_only=True, eq=False)
class RoiFeatures:
    """Patch features of the region of interest of one frame, which is given by its index in ``QualityCues``."""

    frame: int
    roi: Float[Tensor, " 4"]
    features: Float[Tensor, "c rows columns"]


@dataclass(frozen=True, kw_only=True, eq=False)
class QualityCues:
    """What a few frames of a clip tell about their objects. Nothing here depends on the models that are scored.

    Attributes:
        moving: masks from optical flow and from the change against a plate.
        objects: these, and the teacher's masks, which add objects that pause or are too small for optical flow.
        features: of some frames. Without any, the IoU with ``moving`` replaces feature coherence.
    """

    images: Sequence[Image]
    moving: Masks
    objects: Masks
    features: Sequence[RoiFeatures] = ()


def mask_quality(masks: Masks, cues: QualityCues) -> float:
    """Return the weighted mean of edge contrast and feature coherence, times ``localisation``; 0..1."""
    frames = np.flatnonzero(cues.objects.any((1, 2))).tolist()
    if not frames:
        return 0.0
    tensors = torch.tensor(masks)
    edges = fmean(edge_contrast(tensors[frame], cues.images[frame]) for frame in frames)
    if cues.features:
        regions = fmean(feature_coherence(tensors[each.frame], each.features, each.roi) for each in cues.features)
    else:
        regions = agreement(masks, cues.moving)
    return (_EDGE_WEIGHT * edges + (1 - _EDGE_WEIGHT) * regions) * localisation(masks, cues)


def localisation(masks: Masks, cues: QualityCues) -> float:
    """Return an F1 score that counts only gross errors: motion far from any mask, and masks far from any object."""
    if not (masks.any() and cues.objects.any()):
        return 0.0
    recall = 1 - (cues.moving & ~_dilated(masks)).sum() / cues.objects.sum()
    precision = (masks & _dilated(cues.objects)).sum() / masks.sum()
    return float(2 * precision * recall / max(precision + recall, 1e-6))


def agreement(first: Masks, second: Masks) -> float:
    """Return the mean IoU over the frames in which either has a mask; 1 if neither has any."""
    both = (first & second).sum((1, 2))
    either = (first | second).sum((1, 2))
    return float((both[either > 0] / either[either > 0]).mean()) if either.any() else 1.0


def _dilated(masks: Masks) -> Masks:
    side = 2 * round(_TOLERANCE * max(masks.shape[1:])) + 1
    return np.stack([cv2.dilate(mask.astype(np.uint8), np.ones((side, side), np.uint8)) > 0 for mask in masks])
