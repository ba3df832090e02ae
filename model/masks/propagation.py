"""Mask propagation by DIS optical flow, which is computed on demand in an ROI around the mask."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.roi import padded_roi
from model.masks.shapes import Array, Ids, Image, Mask
from model.optical_flow.dis import DisEstimator
from model.optical_flow.warp import warp_mask

_PerKeyframe = Float[np.ndarray, "2 h w"]

_FLOW_SIZE = (320, 320)  # the ROI is resized to this
_GRID = np.indices(_FLOW_SIZE, np.float32)[::-1]
_FLOW = DisEstimator()
_HALF_CONFIDENCE_ERROR = 8.0  # photometric error, in grey levels, at which a flow vector has confidence 0.5
_MIN_CONFIDENCE = 0.05
_SEARCH_MARGIN = 1.5  # ROI margin (see ``padded_roi``) for a mask whose next position is unknown


@dataclass(frozen=True, eq=False)
class Keyframe:
    """A frame that SAM 2 has segmented. ``original`` is the object's mask before the click."""

    frame: int
    image: Image
    mask: Mask
    original: Mask


def propagate_mask(mask: Mask, source: Image, target: Image) -> Mask:
    """Warp a mask from one image to another, dropping pixels with a large photometric error."""
    roi = padded_roi(mask, _SEARCH_MARGIN)
    flow, confidence = _backward_flow(roi.resized(target, _FLOW_SIZE), roi.resized(source, _FLOW_SIZE))
    warped = warp_mask(roi.soft_mask(mask, _FLOW_SIZE), flow) * (confidence > _MIN_CONFIDENCE)
    return roi.paste_mask(warped - 0.5, mask.shape)


def interpolate_mask(keys: Sequence[Keyframe], frame: int, image: Image, original: Mask, weight: float) -> Mask:
    """Return the mask of a frame between two keyframes, by a per-pixel vote of their warped masks and its original one.

    A keyframe's vote is its temporal proximity times its flow confidence, at most 1. The original mask votes with
    ``weight``, except where the keyframes corrected it. It decides where limbs move too fast for optical flow.
    """
    return _vote(keys, frame, image, original, lambda votes, changed: weight * (1 - 1.5 * changed.max(0)))


def update_keyframe(keys: Sequence[Keyframe], frame: int, image: Image, original: Mask) -> Mask:
    """Apply the changes in two new keyframes to a keyframe of an earlier click that lies between them.

    Its mask is as reliable as theirs, so a change must occur in both of them, or confidently in the nearer one.
    """

    def weight(votes: _PerKeyframe, changed: _PerKeyframe) -> Array:
        return 1 - 2 * np.maximum((votes * changed).sum(0), changed.min(0))

    return _vote(keys, frame, image, original, weight)


def interpolate_ids(keys: Sequence[tuple[Image, Ids, float]], image: Image) -> Ids:
    """Return the id map of a frame, by a per-pixel vote of warped keyframes: image, id map and temporal proximity."""
    roi = padded_roi(np.any([ids > 0 for _, ids, _ in keys], 0), 0.2)
    numbers = np.unique(np.concatenate([[0], *(ids[ids > 0] for _, ids, _ in keys)])).astype(keys[0][1].dtype)
    target = roi.resized(image, _FLOW_SIZE)
    votes = np.zeros((len(numbers), *_FLOW_SIZE), np.float32)
    for source, ids, proximity in keys:
        flow, confidence = _backward_flow(target, roi.resized(source, _FLOW_SIZE))
        for vote, number in zip(votes, numbers, strict=True):
            vote += proximity * confidence * warp_mask(_blur(roi.soft_mask(ids == number, _FLOW_SIZE), 1.0), flow)
    result = np.zeros_like(keys[0][1])
    inside = result[roi.rows, roi.columns]
    inside[:] = numbers[np.argmax([cv2.resize(vote, inside.shape[::-1]) for vote in votes], 0)]
    return result


def _vote(
    keys: Sequence[Keyframe],
    frame: int,
    image: Image,
    original: Mask,
    weight: Callable[[_PerKeyframe, _PerKeyframe], Array],
) -> Mask:
    """``weight`` maps the keyframes' votes and their warped change masks, both in 0..1, to the original's vote."""
    first, last = keys
    roi = padded_roi(first.mask | last.mask | first.original | last.original | original, 0.15)
    target = roi.resized(image, _FLOW_SIZE)
    votes, warped, changed = np.empty((3, 2, *_FLOW_SIZE), np.float32)
    for index, key in enumerate(keys):
        flow, confidence = _backward_flow(target, roi.resized(key.image, _FLOW_SIZE))
        votes[index] = confidence * (1 - abs((key.frame - frame) / (last.frame - first.frame)))
        warped[index] = warp_mask(_blur(roi.soft_mask(key.mask, _FLOW_SIZE), 1.0), flow)
        changed[index] = warp_mask(_blur(roi.soft_mask(key.mask ^ key.original, _FLOW_SIZE), 3.0), flow)
    original_vote = weight(votes, changed).clip(0) * (2 * roi.soft_mask(original, _FLOW_SIZE) - 1)
    return roi.paste_mask((votes * (2 * warped - 1)).sum(0) + original_vote, original.shape)


def _backward_flow(target: Image, source: Image) -> tuple[Float[np.ndarray, "2 h w"], Float[np.ndarray, "h w"]]:
    """Return the flow from ``target`` to ``source``, and its confidence in 0..1 from the photometric error."""
    pair = cv2.cvtColor(target, cv2.COLOR_RGB2GRAY), cv2.cvtColor(source, cv2.COLOR_RGB2GRAY)
    flow = _FLOW.flow([pair])[0].numpy()
    x, y = _GRID + flow
    warped = cv2.remap(source, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    error = cv2.cvtColor(cv2.absdiff(warped, target), cv2.COLOR_RGB2GRAY).astype(np.float32)
    return flow, 1 / (1 + np.square(_blur(error, 2.0) / _HALF_CONFIDENCE_ERROR))


def _blur(values: Array, sigma: float) -> Array:
    return cv2.GaussianBlur(values, (0, 0), sigma)
