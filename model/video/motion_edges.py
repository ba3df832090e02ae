"""Where the pixels around a coarse mask move with its background, and where with the object: input of the refiner."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.shapes import Image
from model.optical_flow.dis import MIN_SIDE_PX, DisEstimator

_CELL_PX = 8
_CHANNEL_WEIGHTS = np.full((1, 3), 0.5)
_MIN_CELLS = 4  # for an affine fit
_ESTIMATOR = DisEstimator("light")


def motion_evidence(
    image: Image, coarse: Float[np.ndarray, "h w"], neighbours: Sequence[Image]
) -> Float[np.ndarray, "3 h w"]:
    """Return two photometric errors, by the motion of the background and of the object, and the residual flow.

    Each is the minimum over the neighbouring frames, since a pixel is rarely hidden in both. Without neighbours all
    are 0, as in a video in which nothing changes.
    """
    if not neighbours or min(coarse.shape) < MIN_SIDE_PX:
        return np.zeros((3, *coarse.shape), np.float32)
    cells = cv2.resize(coarse, None, None, 1 / _CELL_PX, 1 / _CELL_PX, cv2.INTER_AREA)
    cells = cv2.blur(cells, (3, 3))  # optical flow is unreliable at the outline
    return np.sqrt(np.min([_evidence(image, cells, each) for each in neighbours], 0))


def _evidence(image: Image, cells: Float[np.ndarray, "rows columns"], neighbour: Image) -> Float[np.ndarray, "3 h w"]:
    height, width = image.shape[:2]
    grid = np.dstack(np.meshgrid(np.arange(width, dtype=np.float32), np.arange(height, dtype=np.float32)))
    flow = _ESTIMATOR.flow_of_pair(*(cv2.cvtColor(each, cv2.COLOR_RGB2GRAY) for each in (image, neighbour)))
    centres, shifts = (cv2.resize(each, cells.shape[::-1], interpolation=cv2.INTER_AREA) for each in (grid, flow))
    is_outside = cells <= max(0.25, np.quantile(cells, max(0.1, _MIN_CELLS / cells.size)))
    camera = cv2.estimateAffine2D(
        centres[is_outside], (centres + shifts)[is_outside], ransacReprojThreshold=0.7, maxIters=50
    )[0]
    behind = grid if camera is None else cv2.transform(grid, camera)
    weights = cells**4 + 1e-6
    own = cv2.GaussianBlur(shifts * weights[..., None], (0, 0), 1.5) / cv2.GaussianBlur(weights, (0, 0), 1.5)[..., None]
    errors = [
        cv2.transform(
            cv2.absdiff(image, cv2.remap(neighbour, each, None, 1, None, cv2.BORDER_REPLICATE)), _CHANNEL_WEIGHTS
        )
        / 16
        for each in (behind, grid + cv2.resize(own, (width, height)))
    ]
    residual = np.hypot(*cv2.split(grid + flow - behind))  # cv2.magnitude rounds differently from address to address
    return np.array([*errors, np.log1p(residual)], np.float32)
