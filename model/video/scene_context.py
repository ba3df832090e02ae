"""What the student sees besides a frame: a background plate, and the differences to neighbouring frames."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks import Image
from model.video.background import (
    Background,
    difference,
    estimate_background,
    is_featureless,
    match_exposure,
    warp_affine,
)
from model.video.registration import displacement_px, register, relative

_IDENTITY = np.eye(2, 3)
_NUM_SAMPLES = 24  # frames from which the background is estimated
_MIN_FRAMES = 8  # fewer have no usable median
_NEIGHBOUR_GAP = 2  # frames
_MAX_SHAKE, _MIN_INLIERS, _STATIC_FRACTION = 0.025, 0.1, 0.8
_MAX_DRIFT_PX, _DRIFT_STEP = 1.0, 16  # a camera that moves less is registered only in every 16th frame
_EXCLUSION = np.ones((5, 5), np.uint8)


class SceneContext:
    """Registers the frames of a chunk, and builds the student's input for each. Training and inference share it.

    Attributes:
        samples: indices of the evenly spaced frames from which the background is estimated.
        is_static: whether the camera is static or only shakes. Otherwise there is no background model.
    """

    def __init__(self, frames: Sequence[Image]) -> None:
        self.frames = frames
        self.samples: list[int] = np.unique(np.linspace(0, len(frames) - 1, _NUM_SAMPLES).round().astype(int)).tolist()
        transforms = _shake(frames, self.samples) if len(frames) >= _MIN_FRAMES else None
        self.is_static = transforms is not None
        self._transforms = _camera_path(frames) if transforms is None else transforms
        self._latest_warp: tuple[Background, np.ndarray, Background] | None = None

    def background(self, objects: Sequence[Bool[np.ndarray, "h w"]] | None = None) -> Background | None:
        """Return the temporal median without ``objects``, one mask per sample; None for a moving camera."""
        if not self.is_static:
            return None
        backs = [relative(self._transforms[index], _IDENTITY) for index in self.samples]
        aligned = np.stack([warp_affine(self.frames[i], back) for i, back in zip(self.samples, backs, strict=True)])
        excluded = np.zeros(aligned.shape[:3], bool)
        for number, mask in enumerate(objects or ()):
            excluded[number] = warp_affine(cv2.dilate(mask.view(np.uint8), _EXCLUSION), backs[number]) > 0
        return estimate_background(aligned, excluded)

    def inputs(self, index: int, background: Background | None) -> UInt8[np.ndarray, "10 h w"]:
        """Return the network's input. Without a background model, the plate is the earlier neighbour."""
        frame, transform = self.frames[index], self._transforms[index]
        neighbours = [
            self._aligned(self._neighbour(index, step), transform) for step in (-_NEIGHBOUR_GAP, _NEIGHBOUR_GAP)
        ]
        if background is None:
            plate, spread, support = neighbours[0], *np.zeros((2, *frame.shape[:2]), np.uint8)
        else:
            here = self._warped(background, transform)
            plate, spread, support = match_exposure(here.plate, frame), here.spread, here.support
        changes = [difference(frame, neighbour) for neighbour in neighbours]
        return np.stack([*cv2.split(frame), *cv2.split(plate), spread, *changes, support])

    def _warped(self, background: Background, transform: Float[np.ndarray, "2 3"]) -> Background:
        latest = self._latest_warp  # consecutive frames often share their transform
        if latest is None or latest[0] is not background or latest[1] is not transform:
            latest = self._latest_warp = (background, transform, background.warped(transform))
        return latest[2]

    def _aligned(self, index: int, transform: Float[np.ndarray, "2 3"]) -> Image:
        own = self._transforms[index]
        return self.frames[index] if own is transform else warp_affine(self.frames[index], relative(own, transform))

    def _neighbour(self, index: int, step: int) -> int:
        return next((other for other in (index + step, index - step) if 0 <= other < len(self.frames)), index)


def _shake(frames: Sequence[Image], samples: list[int]) -> list[Float[np.ndarray, "2 3"]] | None:
    """Return the transform from the middle frame to every frame, or None for a moving camera."""
    reference, size = frames[len(frames) // 2], frames[0].shape
    everywhere = np.ones(size[:2], bool)

    def is_shake(transform: np.ndarray, inliers: float) -> bool:
        return inliers >= _MIN_INLIERS and displacement_px(transform, size) < _MAX_SHAKE * size[1]

    sampled = list(register(reference, everywhere, (frames[index] for index in samples)))
    if not any(displacement_px(transform, size) for transform, _ in sampled):
        return [_IDENTITY] * len(frames)
    if np.mean([is_shake(*each) for each in sampled]) < _STATIC_FRACTION:
        return [_IDENTITY] * len(frames) if is_featureless(np.stack([frames[i] for i in samples[::2]])) else None
    step = _DRIFT_STEP if np.percentile([displacement_px(each, size) for each, _ in sampled], 90) < _MAX_DRIFT_PX else 1
    found = [each[0] if is_shake(*each) else _IDENTITY for each in register(reference, everywhere, frames[::step])]
    return [found[min(round(index / step), len(found) - 1)] for index in range(len(frames))]


def _camera_path(frames: Sequence[Image]) -> list[Float[np.ndarray, "2 3"]]:
    """Return the transform from the first frame to every frame, chained from those between consecutive frames."""
    path, everywhere = [_IDENTITY], np.ones(frames[0].shape[:2], bool)
    for before, after in pairwise(frames):
        step, _ = next(register(before, everywhere, [after]))
        is_plausible = 0.8 < np.linalg.det(step[:, :2]) < 1.25  # keeps the chain invertible
        path.append((step if is_plausible else _IDENTITY) @ np.vstack([path[-1], (0, 0, 1)]))
    return path
