"""Registration of the frames of a nearly static camera, which undoes shake."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import cv2
import numpy as np
from jaxtyping import Bool, Float

from model.masks import Image

_NUM_CORNERS, _CORNER_QUALITY = 200, 0.01
_MIN_CORNERS = 8
_INLIER_PX = 1.0
_NEGLIGIBLE_PX = 0.3  # warping by less would only blur the image


def register(
    reference: Image, is_background: Bool[np.ndarray, "h w"], frames: Iterable[Image]
) -> Iterator[tuple[Float[np.ndarray, "2 3"], float]]:
    """Yield the similarity transform from ``reference`` to each frame, and the fraction of corners that follow it.

    Shi-Tomasi corners of the background are tracked by pyramidal Lucas-Kanade, and RANSAC rejects the outliers.
    """
    grey = cv2.cvtColor(reference, cv2.COLOR_RGB2GRAY)
    corners = cv2.goodFeaturesToTrack(
        grey, _NUM_CORNERS, _CORNER_QUALITY, max(grey.shape) / 30, mask=is_background.view(np.uint8)
    )
    for frame in frames:
        transform = None
        if corners is not None and len(corners) >= _MIN_CORNERS:
            target = cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY)
            moved, _, _ = cv2.calcOpticalFlowPyrLK(grey, target, corners, corners.copy(), winSize=(15, 15))
            transform, inliers = cv2.estimateAffinePartial2D(corners, moved, ransacReprojThreshold=_INLIER_PX)
        if transform is None:
            yield np.eye(2, 3), 0.0
        else:
            is_negligible = displacement_px(transform, grey.shape) < _NEGLIGIBLE_PX
            yield np.eye(2, 3) if is_negligible else transform, float(inliers.mean())


def displacement_px(transform: Float[np.ndarray, "2 3"], size: tuple[int, ...]) -> float:
    """Return the largest distance by which a transform moves a corner of a frame of ``size`` (rows, columns)."""
    corners = np.array([(x, y, 1) for x in (0, size[1]) for y in (0, size[0])])
    return float(np.linalg.norm(corners @ (transform - np.eye(2, 3)).T, axis=1).max())


def relative(source: Float[np.ndarray, "2 3"], target: Float[np.ndarray, "2 3"]) -> Float[np.ndarray, "2 3"]:
    """Return the transform from one frame to another, given the transforms from the reference to both."""
    return np.asarray(target @ np.vstack([cv2.invertAffineTransform(source), (0, 0, 1)]))
