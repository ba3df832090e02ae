"""Measures the camera's motion on the scenery that appearance names, and each proposed object's motion against it.

The motion network takes the largest layer for the background, and misses what moves along the camera's own path. This
module covers both cases: an object that fills the frame, and one that travels ahead of the camera.
"""

from __future__ import annotations

from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool, Float

from model.masks.regions import components
from model.masks.resize import resize_linear
from model.masks.shapes import Mask
from model.video.chunk import frames_in
from model.video.flow import ChunkFlow

_SECONDS = 1 / 3  # over which the optical flow is chained
_MIN_POINTS = 12  # for an affine fit
_NOISE_PX = 0.03
_NUM_REWEIGHTINGS = 5
_RIM = np.ones((3, 3), np.uint8)

_LARGE_AREA = 0.3  # of the frame
_MIN_DEVIATION = 3.5  # from the scenery's motion, in multiples of the scenery's own

_MIN_EXPANSION = 0.1  # per second
_MAX_LAG = 0.8  # an object that keeps its place and size has at most this much of the scenery's speed and expansion


class Layers(NamedTuple):
    """The objects of a keyframe that move against its scenery, at the size of the stored optical flow."""

    is_large: Bool[np.ndarray, "h w"]
    """Those that cover so much of the frame that the motion network may take them for the background."""
    keeps_size: Bool[np.ndarray, "h w"]
    """Those that keep their place and size while the scenery expands."""


class _Affine(NamedTuple):
    matrix: Float[np.ndarray, "3 2"]

    @classmethod
    def fitted(cls, points: Float[np.ndarray, "n 3"], displacements_px: Float[np.ndarray, "n 2"]) -> _Affine:
        """Fit by iteratively reweighted least squares. The points are homogeneous."""
        weights = np.ones((len(points), 1))
        for _ in range(_NUM_REWEIGHTINGS):
            motion = cls(np.linalg.lstsq(weights * points, weights * displacements_px)[0])
            errors_px = motion.errors_px(points, displacements_px)[:, None]
            weights = 1 / (1 + np.square(errors_px / (2 * np.median(errors_px) + _NOISE_PX)))
        return motion

    def errors_px(
        self, points: Float[np.ndarray, "n 3"], displacements_px: Float[np.ndarray, "n 2"]
    ) -> Float[np.ndarray, " n"]:
        return np.asarray(np.linalg.norm(points @ self.matrix - displacements_px, axis=1))

    @property
    def expansion(self) -> float:
        return float(self.matrix.trace()) / 2


def moving_layers(flow: ChunkFlow, frame: int, frame_rate: float, objectness: Float[np.ndarray, "_h _w"]) -> Layers:
    """Return which regions of a keyframe's objectness move against the rest of the frame."""
    found = Layers(*np.zeros((2, *flow.size), bool))
    direction = 1 if 2 * frame < len(flow) else -1
    count = min(frames_in(_SECONDS, frame_rate), (len(flow) - 1) // 2)
    points, displacements_px, is_tracked = _trajectories(flow, range(frame, frame + direction * count, direction))
    is_object = resize_linear(objectness, flow.size) > 0.5
    is_scenery = is_tracked & (cv2.dilate(is_object.view(np.uint8), _RIM) == 0)
    if not count or is_scenery.sum() < _MIN_POINTS:
        return found
    scenery = _Affine.fitted(points[is_scenery], displacements_px[is_scenery])
    usual_px = np.median(scenery.errors_px(points[is_scenery], displacements_px[is_scenery])) + _NOISE_PX
    expands = direction * scenery.expansion > _MIN_EXPANSION * count / frame_rate
    for region in components(is_object, _MIN_POINTS)[1]:
        is_own = region.mask & is_tracked[region.box]
        own = points[region.box][is_own], displacements_px[region.box][is_own]
        if is_own.sum() < _MIN_POINTS:
            continue
        if region.area > _LARGE_AREA * is_object.size:
            found.is_large[region.box][region.mask] = np.median(scenery.errors_px(*own)) > _MIN_DEVIATION * usual_px
        elif expands:
            growth = _Affine.fitted(*own).expansion / scenery.expansion
            speed = _median_length(own[1]) / _median_length(displacements_px[is_scenery])
            found.keeps_size[region.box][region.mask] = max(growth, speed) < _MAX_LAG
    return found


def _median_length(vectors: Float[np.ndarray, "n 2"]) -> float:
    return float(np.median(np.linalg.norm(vectors, axis=1)))


def _trajectories(
    flow: ChunkFlow, frames: range
) -> tuple[Float[np.ndarray, "h w 3"], Float[np.ndarray, "h w 2"], Mask]:
    """Return the pixels as homogeneous points, how far the flow of the frames takes them, and which stay in view."""
    starts = np.dstack(list(np.indices(flow.size, np.float32)[::-1]))
    ends = starts.copy()
    is_tracked = np.ones(flow.size, bool)
    for field in (flow.by_gap[frames.step][frame] for frame in frames):
        if field is not None:
            vectors = np.dstack(list(field.float().nan_to_num(0.0, 0.0, 0.0).numpy()))
            ends += cv2.remap(vectors, ends, None, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
            is_tracked &= ((ends > -1) & (ends < flow.size[::-1])).all(2)
    return np.dstack([starts, np.ones(flow.size)]), ends - starts, is_tracked
