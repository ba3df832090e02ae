"""The frames of a chunk as a trained detector sees them: at its resolution, each with a plate."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

import numpy as np
from jaxtyping import Float

from model.masks.resize import resize_fast
from model.masks.shapes import Image
from model.networks.foreground_network import working_size
from model.video.background import IDENTITY, evenly_spaced, match_exposure, temporal_median, warp_affine
from model.video.camera import CameraEstimation, Stretch, Transform, relative
from model.video.foreground import ForegroundDetection
from model.video.registration import CameraStep, Shift
from model.video.spool import FrameSpool

_PLATE_SECONDS = 8.0  # a longer stretch gets several plates, because the light changes
_MIN_PLATE_FRAMES = 3
_CAMERA = CameraEstimation(min_static_fraction=0.5)


class Footage:
    """Reads frames once, and keeps them on disk. The plate of a static camera is a temporal median.

    Attributes:
        frames: at the working size.
        camera: its estimate, at the size of ``camera_image``.
    """

    def __init__(self, images: Iterable[Image], frame_rate: float, max_pixels: int) -> None:
        self.frame_rate = frame_rate
        self.frames = FrameSpool(as_jpeg=False)
        small = FrameSpool(as_jpeg=False)
        for image in images:
            frame = resize_fast(image, working_size(image.shape[0], image.shape[1], max_pixels))
            self.frames.append(frame)
            small.append(camera_image(frame))
        self.size = self.frames[0].shape[:2]
        small_size = small[0].shape[:2]
        self._zoom = np.divide(self.size, small_size)[::-1]
        self.camera = _CAMERA.estimate(small, frame_rate).registered(lambda frame: np.zeros(small_size, bool))
        self._plates = FrameSpool(as_jpeg=False)
        self._views = dict[int, tuple[int, Transform]]()
        for stretch in self.camera.stretches:
            if stretch.is_static and len(stretch.frames) >= _MIN_PLATE_FRAMES:
                self._add_plates(stretch)

    def __len__(self) -> int:
        return len(self.frames)

    def has_plate(self, frame: int) -> bool:
        """Return whether the camera is static at this frame."""
        return frame in self._views

    def pair(self, frame: int) -> tuple[Image, Image]:
        """Return a frame and its plate in the same light. Before a moving camera, the plate is the frame itself."""
        image = self.frames[frame]
        if not self.has_plate(frame):
            return image, image
        number, transform = self._views[frame]
        return image, match_exposure(warp_affine(self._plates[number], transform, image), image)

    @cached_property
    def shifts(self) -> list[Shift]:
        """How the camera has displaced each frame since the previous one, at the working size."""
        return [zoomed_shift(shift, self._zoom) for shift in self.camera.shifts()]

    def _add_plates(self, stretch: Stretch) -> None:
        transforms = (zoomed_transform(each, self._zoom) for each in stretch.transforms)
        views = dict(zip(stretch.frames, transforms, strict=True))
        count = len(views) / max(_PLATE_SECONDS * self.frame_rate, 4 * _MIN_PLATE_FRAMES)
        for block in np.array_split(stretch.frames, max(1, round(count))):
            samples = block[evenly_spaced(len(block))].tolist()
            samples = samples[:: 1 + len(samples) // 12]
            aligned = [warp_affine(self.frames[frame], relative(views[frame], IDENTITY)) for frame in samples]
            self._views |= {frame: (len(self._plates), views[frame]) for frame in block.tolist()}
            self._plates.append(temporal_median(aligned))


def camera_image(frame: Image) -> Image:
    """Return a frame at the size for which the settings of the camera's estimate are made."""
    return ForegroundDetection(max_enlargement=1.0).resize(frame)


def zoomed_transform(transform: Transform, zoom: Float[np.ndarray, " 2"]) -> Transform:
    """Return a transform for frames whose columns and rows are ``zoom`` times as many."""
    return np.asarray(transform * zoom[:, None] / np.append(zoom, 1))


def zoomed_shift(shift: Shift, zoom: Float[np.ndarray, " 2"]) -> Shift:
    """Likewise for a camera's step."""
    if not isinstance(shift, CameraStep):
        return np.asarray(shift * zoom)
    factors = np.append(zoom, 1)
    return shift._replace(homography=shift.homography * factors[:, None] / factors)
