"""How much a frame differs from its plate, in multiples of the local noise. Nothing in it is learned.

This is far more sensitive than the foreground network, and also marks foliage, shadows and parallax. So it never makes
a mask. It verifies what appearance proposes, and labels the training of a model.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

import cv2
import numpy as np
from jaxtyping import Bool, Float

from model.masks.resize import resize_area, resize_linear, resize_nearest
from model.masks.shapes import Image
from model.video.background import evenly_spaced, temporal_median
from model.video.camera import CameraEstimation, CameraMotion, Stretch
from model.video.foreground import ForegroundDetection
from model.video.registration import register, travels

Change = Float[np.ndarray, "h w"]
_Levels = Float[np.ndarray, "h w 3"]

OBJECT_CHANGE = 2.0
"""From this change on, a region counts as moving."""

_CELL_PX = 8  # a local median spans about seven such cells
_SHAKE_PX = 0.3  # by how much the frames of a camera that stays in place may be misaligned
_PARALLAX = 2.0
_BORDER_PX = 2  # of a moving camera's frames, where their blur differs from that of a plate that extends beyond them
_MIN_NOISE_LEVELS = 0.15
_PERSISTENCE_SECONDS = 0.08  # specks and glints are gone by then
_BRIEF_WEIGHT = 0.15
_PLATE_SECONDS = 1.0  # before and after a frame of a moving camera
_NUM_MOVING_SAMPLES = 9
_NEIGHBOURS = np.ones((3, 3), np.uint8)
_CORNER = np.array([[0.0, 0.0, 1.0]])


def changes(camera: CameraMotion, frames: Iterable[int], frame_rate: float) -> Iterator[Change]:
    """Yield the change of some frames, at half the size of the camera's images. Noise has about 0.5.

    The camera must be registered. A static stretch has one plate; a frame of a moving camera gets its own.
    """
    return (lasting for lasting, _ in lasting_and_brief_changes(camera, frames, frame_rate))


def lasting_and_brief_changes(
    camera: CameraMotion, frames: Iterable[int], frame_rate: float
) -> Iterator[tuple[Change, Change]]:
    """Yield ``changes``, each with a weakened change that need not last. A ball in flight stands out even there."""
    frames = list(frames)
    for stretch in camera.stretches:
        if own := [stretch.frames.index(frame) for frame in frames if frame in stretch.frames]:
            yield from _StretchChanges(stretch, frame_rate).of(own)


def changes_in(
    images: Iterable[Image], frames: Sequence[int], frame_rate: float, objects: Bool[np.ndarray, "t _ _"] | None = None
) -> list[Change]:
    """Like ``changes``, for a few seconds of RGB frames. A moving camera is registered outside the ``objects``."""
    small = list(map(ForegroundDetection().resize, images))
    size = small[0].shape[:2]
    camera = CameraEstimation(min_static_fraction=0.5).estimate(small, frame_rate)
    camera = camera.registered(lambda t: np.zeros(size, bool) if objects is None else resize_nearest(objects[t], size))
    return list(changes(camera, frames, frame_rate))


class _Plate:
    """The temporal median of aligned frames, and their noise along the principal axes of its colours.

    Moving light changes all colours in proportion. It raises the noise along one axis only, so the other two stay
    sensitive to an object whose hue differs.
    """

    def __init__(self, samples: Sequence[_Levels], misalignment_px: float) -> None:
        self._median = temporal_median(samples)
        residuals = np.stack([self._residual(each) for each in samples])
        directions = residuals[:, ::3, ::3].reshape(-1, 3)
        directions = directions / (np.linalg.norm(directions, axis=1, keepdims=True) + 1e-3)
        self._axes = np.linalg.eigh(directions.T @ directions)[1].T
        usual = temporal_median([np.abs(cv2.transform(each, self._axes)) for each in residuals])
        rotated = cv2.transform(self._median, self._axes)
        slopes = np.hypot(*(cv2.Sobel(rotated, -1, *orders, scale=1 / 8) for orders in ((1, 0), (0, 1))))
        misalignment = np.float32(misalignment_px) * slopes
        self._noise = np.median(usual, (0, 1)) + _local_median(usual) + misalignment + _MIN_NOISE_LEVELS

    def change(self, levels: _Levels) -> Change:
        scores = cv2.transform(self._residual(levels), self._axes) / self._noise
        return np.asarray(np.sqrt(np.square(scores).mean(2)), np.float32)

    def _residual(self, levels: _Levels) -> _Levels:
        """Return the difference from the plate, without the change of light."""
        difference = levels - self._median
        return np.asarray(difference - _local_median(difference))


class _StretchChanges:
    def __init__(self, stretch: Stretch, frame_rate: float) -> None:
        self._stretch = stretch
        self._frame_rate = frame_rate
        self._levels = lru_cache(4 * _NUM_MOVING_SAMPLES)(self._read)
        poses = [np.vstack([each, _CORNER]) for each in stretch.transforms] if stretch.is_static else [np.eye(3)]
        for step in stretch.steps:
            poses.append(step.homography @ poses[-1])
        to_half = np.array([[0.5, 0, -0.25], [0, 0.5, -0.25], [0, 0, 1]])
        self._poses = to_half @ np.array(poses) @ np.linalg.inv(to_half)

    def of(self, positions: Sequence[int]) -> Iterator[tuple[Change, Change]]:
        count = len(self._stretch.frames)
        gap = round(_PERSISTENCE_SECONDS * self._frame_rate)
        plate_at = lru_cache(1)(self._plate)
        wanted = set(positions) if self._stretch.is_static else set()

        @lru_cache(4 * gap + 1)
        def change_at(position: int, view: int) -> Change:
            return plate_at(view).change(self._aligned(position, view))

        for position in positions:
            view = count // 2 if self._stretch.is_static else position
            change = change_at(position, view)
            for side in (-1, 1) if gap else ():
                candidates = range(position + side * gap, position + side * (2 * gap + 1), side)
                other = next((each for each in candidates if each in wanted), candidates[0])  # saves computing one
                if 0 <= other < count:
                    change = np.minimum(change, cv2.dilate(change_at(other, view), _NEIGHBOURS))
            if not self._stretch.is_static:
                change = np.pad(change[_BORDER_PX:-_BORDER_PX, _BORDER_PX:-_BORDER_PX], _BORDER_PX)
            both = (change, _BRIEF_WEIGHT * change_at(position, view))
            lasting, brief = (self._warped(each, view, position, np.zeros_like(each)) for each in both)
            yield lasting, brief

    def _plate(self, view: int) -> _Plate:
        last = len(self._stretch.frames) - 1
        samples = evenly_spaced(last + 1)
        if not self._stretch.is_static:
            reach = max(_PLATE_SECONDS * self._frame_rate, _NUM_MOVING_SAMPLES // 2)
            times = np.linspace(max(0, view - reach), min(last, view + reach), _NUM_MOVING_SAMPLES)
            samples = np.unique(times.round().astype(int)).tolist()
        aligned = [self._aligned(each, view) for each in samples]
        if not travels(self._stretch.steps[samples[0] : samples[-1]], self._stretch.images[0].shape, self._frame_rate):
            return _Plate(aligned, _SHAKE_PX)
        own, *ends = (cv2.convertScaleAbs(each) for each in (self._levels(view), aligned[0], aligned[-1]))
        error_px = max(register(each, own).error_px for each in ends)
        # The deeper a scene, the further its near objects exceed the typical error.
        return _Plate(aligned, _PARALLAX * error_px * (1 + error_px))

    def _aligned(self, position: int, view: int) -> _Levels:
        """Return a frame as the camera of another sees it, which also supplies what the first does not show."""
        return self._warped(self._levels(position), position, view, self._levels(view))

    def _warped(self, values: np.ndarray, source: int, target: int, fill: np.ndarray) -> np.ndarray:
        homography = self._poses[target] @ np.linalg.pinv(self._poses[source])
        if np.allclose(homography, np.eye(3), atol=1e-6):
            return values
        size = values.shape[1::-1]
        return cv2.warpPerspective(values, homography, size, fill.copy(), borderMode=cv2.BORDER_TRANSPARENT)

    def _read(self, position: int) -> _Levels:
        image = self._stretch.images[position].astype(np.float32)
        return np.asarray(cv2.GaussianBlur(resize_area(image, (len(image) // 2, image.shape[1] // 2)), (0, 0), 1))


def _local_median(values: _Levels) -> _Levels:
    cells = resize_area(values, (-(-len(values) // _CELL_PX), -(-values.shape[1] // _CELL_PX)))
    return np.asarray(resize_linear(cv2.medianBlur(cv2.medianBlur(cells, 5), 5), values.shape[:2]))
