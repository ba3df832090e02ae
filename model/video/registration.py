"""Registers two frames of a moving camera: Lucas-Kanade tracks points, and RANSAC fits a homography to them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.shapes import Image, Mask

Homography = Float[np.ndarray, "3 3"]
Points = Float[np.ndarray, "_ 2"]
"""Columns and rows."""
Grey = UInt8[np.ndarray, "h w"]

MAX_ERROR_PX = 4.0
"""The error of frames that could not be registered."""
MIN_TRAVEL = 0.03
"""A camera travels if it moves the scene by this fraction of the frame's width per second."""

_NUM_POINTS = 330
_MIN_POINTS = 10
_STOP = (cv2.TERM_CRITERIA_COUNT | cv2.TERM_CRITERIA_EPS, 10, 0.02)
_WINDOW_PX = (15, 15)
_ROUND_TRIP_PX = 0.5
_INLIER_PX = 0.7
_FLAT = 1.0  # the squared gradient, in grey levels per pixel, of mere noise
_UNIT_PX = 200.0  # conditions the normal equations
_DAMPING = 0.05
_LIGHT_PX = (31, 31)
_MAX_SCALE = 1.4  # between two frames, anywhere in the image


class CameraStep(NamedTuple):
    """The motion of the background from one frame to the next."""

    homography: Homography
    error_px: float
    """Twice the median of the background's motion that the homography leaves, which is mostly parallax."""
    support: float = 0.0
    """The fraction of the frame whose texture roughly follows the homography."""


Shift = Float[np.ndarray, " 2"] | CameraStep
"""How the camera has moved an image since the last frame: by columns and rows, or by a homography."""


def shift_at(point: Float[np.ndarray, " 2"], shift: Shift) -> Float[np.ndarray, " 2"]:
    """Return the columns and rows by which the camera has displaced a point."""
    return transformed(point[None], shift.homography)[0] - point if isinstance(shift, CameraStep) else shift


def travels(steps: Sequence[CameraStep], size: tuple[int, ...], frame_rate: float) -> bool:
    """Return whether a camera leaves its place in these steps. One that only wobbles causes no parallax."""
    points = np.array([(x * size[1], y * size[0]) for x in (0.2, 0.8) for y in (0.2, 0.8)])
    moved = sum((transformed(points, each.homography) - points for each in steps), 0 * points)
    return bool(np.linalg.norm(moved, axis=1).mean() > MIN_TRAVEL * size[1] * len(steps) / frame_rate)


def register(before: Image, after: Image, objects: Mask | None = None) -> CameraStep:
    """Return the camera's step between two frames. Points on the ``objects`` of the first frame are left out.

    The points lie on a regular grid, because corners gather on objects and captions.
    """
    first, second = (cv2.blur(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), (3, 3)) for image in (before, after))
    side = max(2, round((first.size / _NUM_POINTS) ** 0.5))
    grid = np.mgrid[side : first.shape[1] - side // 2 : side, side : len(first) - side // 2 : side].reshape(2, -1).T
    if objects is not None:
        is_free = cv2.dilate(objects.view(np.uint8), np.ones((9, 9), np.uint8))[grid[:, 1], grid[:, 0]] == 0
        grid = grid[is_free] if 4 * is_free.sum() > len(grid) else grid
    points = np.ascontiguousarray(grid, np.float32)
    moved, is_found, _ = cv2.calcOpticalFlowPyrLK(
        first, second, points, points.copy(), winSize=(16, 16), criteria=_STOP
    )
    sources, targets = (each[is_found[:, 0] > 0] for each in (points, moved))
    if len(sources) >= _MIN_POINTS:
        homography, _ = cv2.findHomography(sources, targets, cv2.USAC_FAST, _INLIER_PX, maxIters=200)
        if homography is not None and _is_plausible(homography, first.shape):
            step = _refined(homography, sources, targets, _structure_tensors(first, sources))
            if _is_plausible(step.homography, first.shape):
                return step
    return CameraStep(np.eye(3), MAX_ERROR_PX)


def _structure_tensors(grey: Grey, points: Points) -> Float[np.ndarray, "n 2 2"]:
    """Return in which directions the image around each point fixes its motion: about the identity at a corner."""
    across, down = (cv2.Sobel(grey, cv2.CV_32F, *order, scale=1 / 8) for order in ((1, 0), (0, 1)))
    columns, rows = points.astype(int).T
    xx, xy, yy = (cv2.blur(each, _WINDOW_PX)[rows, columns] for each in (across * across, across * down, down * down))
    return np.asarray((2 * np.array([[xx, xy], [xy, yy]]) / (xx + yy + _FLAT)).T)


def _refined(
    homography: Homography, sources: Points, targets: Points, tensors: Float[np.ndarray, "n 2 2"]
) -> CameraStep:
    """Improve a homography by iteratively reweighted least squares.

    The motion of a point along a straight edge is unknown (the aperture problem), so only the error across it counts.
    """
    for scale_px in _INLIER_PX * np.array([3, 2, 1, 0.5]):
        found = transformed(sources, homography)
        pulls = (tensors @ (targets - found)[..., None])[..., 0]
        squares = np.abs((pulls * (targets - found)).sum(1))
        x, y = found.T / _UNIT_PX
        jacobians = np.zeros((len(x), 2, 8))
        jacobians[:, 0, :3] = jacobians[:, 1, 3:6] = np.c_[x, y, np.ones_like(x)]
        jacobians[..., 6:] = -np.array([[x * x, x * y], [x * y, y * y]]).T
        weighted = (jacobians / (1 + squares / scale_px**2)[:, None, None] ** 2).reshape(-1, 8).T
        normal = weighted @ (tensors @ jacobians).reshape(-1, 8) + _DAMPING * np.eye(8)
        change = np.append(np.linalg.solve(normal, weighted @ pulls.ravel() / _UNIT_PX), 0).reshape(3, 3)
        units = np.array([_UNIT_PX, _UNIT_PX, 1])
        homography = (np.eye(3) + change * units[:, None] / units) @ homography
    is_supporter = (tensors.trace(axis1=1, axis2=2) > 1) & (squares < (3 * _INLIER_PX) ** 2)
    error_px = min(MAX_ERROR_PX, 2 * float(np.median(squares)) ** 0.5)
    return CameraStep(homography / homography[2, 2], error_px, float(is_supporter.sum() / _NUM_POINTS))


def grid_corners(grey: Grey, count: int) -> Points:
    """Return the pixel with the highest Shi-Tomasi score in each of about ``count`` cells of a grid.

    The strongest corners of the whole frame would all lie on waves, or on an object with high contrast.
    """
    side = max(1, min(*grey.shape, round((grey.size / count) ** 0.5)))
    rows, columns = (length // side for length in grey.shape)
    scores = cv2.cornerMinEigenVal(grey, 5)[: rows * side, : columns * side].reshape(rows, side, columns, side)
    y, x = np.divmod(scores.swapaxes(1, 2).reshape(rows, columns, -1).argmax(2), side)
    corners = np.stack([x + side * np.arange(columns), y + side * np.arange(rows)[:, None]], -1)
    return corners.reshape(-1, 2).astype(np.float32)


def track_points(first: Grey, second: Grey, points: Points) -> tuple[Points, Points]:
    """Return the points that pass a forward-backward check, and where they are in the second image.

    Lucas-Kanade assumes a constant brightness, so the local mean is removed first. Moving light would displace them.
    """
    first, second = (cv2.addWeighted(each, 1, cv2.blur(each, _LIGHT_PX), -1, 128) for each in (first, second))
    moved, is_found, _ = cv2.calcOpticalFlowPyrLK(first, second, points, points.copy(), winSize=_WINDOW_PX)
    back, has_returned, _ = cv2.calcOpticalFlowPyrLK(second, first, moved, moved.copy(), winSize=_WINDOW_PX)
    is_tracked = ((is_found & has_returned)[:, 0] > 0) & (np.linalg.norm(back - points, axis=1) < _ROUND_TRIP_PX)
    return points[is_tracked], moved[is_tracked]


def transformed(points: Points, homography: Homography) -> Points:
    """Apply a homography to points."""
    projected = points @ homography[:, :2].T + homography[:, 2]
    return np.asarray(projected[:, :2] / projected[:, 2:])


def warp_plane(
    plane: Float[np.ndarray, "h w"], homography: Homography, *, keeps_detail: bool = False
) -> Float[np.ndarray, "h w"]:
    """Move a plane by a homography, repeating its border.

    Repeated bilinear warping blurs, and OpenCV's bicubic kernel amplifies detail without bound. ``keeps_detail`` mixes
    them into about the Catmull-Rom spline, which does neither.
    """
    size = plane.shape[::-1]
    warped = cv2.warpPerspective(plane, homography, size, None, cv2.INTER_LINEAR, cv2.BORDER_REPLICATE)
    if not keeps_detail:
        return warped
    sharp = cv2.warpPerspective(plane, homography, size, None, cv2.INTER_CUBIC, cv2.BORDER_REPLICATE)
    return cv2.addWeighted(sharp, 0.65, warped, 0.35, 0)


def _is_plausible(homography: Homography, size: tuple[int, ...]) -> bool:
    """Return whether a homography neither mirrors the frame nor scales any of its corners by much."""
    depths = np.array([(x, y, 1) for x in (0, size[1]) for y in (0, size[0])]) @ homography[2]
    volume = np.linalg.det(homography)
    return bool(np.all((depths**3 < volume * _MAX_SCALE**2) & (volume < depths**3 * _MAX_SCALE**2)))
