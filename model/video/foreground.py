"""Causal foreground detection: a running plate that follows the camera, and one network pass per frame."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float

from model.masks.resize import resize_fast, resize_linear
from model.masks.shapes import Image
from model.networks.foreground_network import (
    CELL_PX,
    NUM_CELL_PLANES,
    SIZE_MULTIPLE,
    DetectorNetwork,
    ForegroundNetwork,
    working_size,
)
from model.video.background import IDENTITY, Background, warp_affine
from model.video.camera import CameraEstimation, displacement_px, relative
from model.video.follower import CameraFollower
from model.video.plate import SETTLED_FRAMES, RunningPlate, Slices
from model.video.registration import CameraStep, shift_at

_MARGIN_TILES = np.ones((5, 5), np.uint8)  # the context that the network gets around a change
_MAX_FOLLOWED_ERROR_PX = 0.75
_WINDOW_STEP_PX = 64  # few distinct sizes, because the convolution library prepares its kernels for each
_PASS_OVERHEAD_PX = 10_000  # a network pass takes as long as this many more pixels


@dataclass(frozen=True, kw_only=True, eq=False)
class FrameForeground:
    """The foreground of one frame, at the working resolution."""

    probability: Float[np.ndarray, "H W"]
    shift_px: Float[np.ndarray, " 2"]
    """How far the camera has displaced the image's centre since the last frame, in columns and rows."""
    camera_px: float = math.inf
    """The same for its corners, for ``Pacer``. It is infinite while the plate is young or follows the camera."""
    step: CameraStep | None = None
    """The same motion as a homography, while the plate follows the camera."""
    is_camera_moving: bool = False
    """Whether the camera has recently left its position."""
    is_unreliable: bool = False
    """Whether the plate cannot follow it, because of parallax or because the frames have too little in common."""
    is_hazy: bool = False
    """Whether the network for hazy frames has run."""
    cells: Float[np.ndarray, "6 h w"] | None = None
    """The centres and boxes of a ``DetectorNetwork``; see ``Objects.cells``. They count only on the foreground."""


@dataclass(frozen=True, kw_only=True)
class ForegroundDetection:
    """The settings of ``ForegroundDetector``."""

    max_pixels: int = 224 * 400
    """Frames are resized to about this many pixels."""
    max_enlargement: float = 1.5
    """Smaller frames are enlarged by at most this factor."""
    zooms: bool = True
    """Whether the default pipeline analyses a clip with small objects again at a higher resolution."""
    min_change: float = 2.5
    """The network skips the parts of a frame that differ from the plate by less than this multiple of their spread."""
    max_rest_seconds: float = 120.0
    """An object that covers a place for this long becomes part of the background, like a parked car."""

    def working_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the rows and columns at which the network sees a frame."""
        return working_size(height, width, self.max_pixels, self.max_enlargement)

    def resize(self, image: Image) -> Image:
        """Return a frame at the working size."""
        return resize_fast(image, self.working_size(*image.shape[:2]))


class ForegroundDetector:
    """Segments the frames of one camera in order, without delay and in constant memory.

    Args:
        network: from ``ForegroundNetwork.folded``.
        settings: the thresholds.
        camera: how far the camera may shake.
        following: takes the place of ``network`` while the camera moves.
        faint: takes its place in the hazy frames of a static camera. If it is ``network``, every frame counts as hazy.
    """

    def __init__(
        self,
        network: ForegroundNetwork,
        settings: ForegroundDetection,
        camera: CameraEstimation,
        following: ForegroundNetwork | None = None,
        faint: ForegroundNetwork | None = None,
    ) -> None:
        self.network = network
        self.faint = faint
        self._settings = settings
        self._camera = camera
        self._following = following
        self._plate: RunningPlate | None = None

    def update(
        self,
        image: Image,
        seconds: float,
        prior: Float[np.ndarray, "H W"] | None = None,
        step: CameraStep | None = None,
        stride: int = 1,
    ) -> FrameForeground:
        """Segment the next frame, which has the working size and was taken ``seconds`` after the last one.

        The first frame has no foreground. ``prior`` is the foreground according to other cues, and ``step`` the
        motion of a moving camera since the last frame, if that is known. With a ``stride``, frames were skipped.
        """
        if self._plate is None or self._plate.weight.shape != image.shape[:2]:
            return self._start(image, seconds)
        plate = self._plate
        before = self._follower.stabiliser.transform
        transform, shift = self._follower.align(image, seconds, step)
        back = relative(transform, IDENTITY)
        plate.observe(warp_affine(image, back, self._follower.stabiliser.reference))
        if plate.is_unrelated:  # a cut, or the switch to infrared
            was_moving = self._follower.is_moving
            return replace(self._start(image, seconds), is_camera_moving=was_moving, is_unreliable=was_moving)
        prior = None if prior is None else warp_affine(prior, back)
        is_hazy = bool(self.faint) and not self._follower.is_following and (self.faint is self.network or plate.is_hazy)
        tiles = plate.changed_tiles(self._settings.min_change, prior)
        probability, stale, cells = self._run_network(plate, prior, tiles, is_hazy)
        plate.update(probability, stale, seconds, stride)
        self._maintain(plate, seconds)
        is_settled = plate.num_frames >= self._num_young_frames and not self._follower.is_moving
        return FrameForeground(
            probability=warp_affine(probability, transform),
            shift_px=shift_at(np.array(image.shape[1::-1]) / 2, shift),
            camera_px=displacement_px(relative(before, transform), image.shape) if is_settled else math.inf,
            step=shift if isinstance(shift, CameraStep) else None,
            is_camera_moving=self._follower.is_moving,
            is_unreliable=(plate.error_px or 0.0) > _MAX_FOLLOWED_ERROR_PX,
            is_hazy=is_hazy,
            cells=None if cells is None else _warped_cells(cells, transform),
        )

    def start_from(
        self, background: Background, samples: Iterable[tuple[Image, Bool[np.ndarray, "H W"]]], first: Image
    ) -> None:
        """Begin with what a whole clip tells: its plate, and the statistics of aligned frames outside their objects.

        ``first`` is the frame that ``update`` gets first.
        """
        self._start(background.plate, 1.0)
        plate = self._plate
        assert plate is not None
        plate.settle(samples, background.support)
        self._num_young_frames = 0
        back = relative(self._follower.stabiliser.update(first), IDENTITY)
        plate.resume_at(warp_affine(first, back, background.plate))

    def _start(self, image: Image, seconds: float) -> FrameForeground:
        self._plate = RunningPlate(image)
        self._follower = CameraFollower(self._plate, image, self._camera)
        nothing, self._covered_seconds = np.zeros((2, *image.shape[:2]), np.float32)
        self._plate.update(nothing, nothing, seconds)
        self._unchecked_seconds = 0.0
        self._num_young_frames = SETTLED_FRAMES
        return FrameForeground(probability=nothing, shift_px=np.zeros(2))

    def _maintain(self, plate: RunningPlate, seconds: float) -> None:
        """Once per second, absorb what has rested for too long, and renew the reference of the registration."""
        self._unchecked_seconds += seconds
        if self._follower.is_moving:
            self._covered_seconds[:] = self._unchecked_seconds = 0.0
        elif self._unchecked_seconds >= self._camera.min_seconds:
            self._covered_seconds = (self._covered_seconds + np.float32(self._unchecked_seconds)) * (
                plate.probability > 0.5
            )
            if (is_parked := self._covered_seconds > self._settings.max_rest_seconds).any():
                plate.absorb(is_parked)
            self._follower.stabiliser.set_reference(plate.image())
            self._unchecked_seconds = 0.0

    @torch.inference_mode()
    def _run_network(
        self,
        plate: RunningPlate,
        prior: Float[np.ndarray, "H W"] | None,
        tiles: Bool[np.ndarray, "rows columns"],
        is_hazy: bool,
    ) -> tuple[Float[np.ndarray, "H W"], Float[np.ndarray, "H W"], Float[np.ndarray, "6 h w"] | None]:
        """Return the foreground, the ghosts, and the cells of a detector. They are 0 where nothing has changed."""
        static = self.faint if self.faint and is_hazy else self.network
        network = self._following if self._following and self._follower.is_following else static
        size = plate.weight.shape
        device = network.cell_head.weight.device
        probability, stale = (np.zeros((size[0] // step, size[1] // step), np.float32) for step in (1, CELL_PX))
        detector = network if isinstance(network, DetectorNetwork) else None
        cells = np.zeros((NUM_CELL_PLANES, *stale.shape), np.float32)
        for window in windows_around(tiles):
            features = torch.from_numpy(plate.features(prior, window, network is self._following))[None].to(device)
            found = detector.detect(features) if detector else network(features)
            rows, columns = (slice(span.start // CELL_PX, span.stop // CELL_PX) for span in window)
            probability[window] = found.logits[0].sigmoid().cpu().numpy()
            stale[rows, columns] = found.stale_logits[0].sigmoid().cpu().numpy()
            if detector:
                cells[:, rows, columns] = found.cells[0].cpu().numpy()
        return probability, resize_linear(stale, size), cells if detector else None


def _warped_cells(cells: Float[np.ndarray, "6 h w"], transform: Float[np.ndarray, "2 3"]) -> Float[np.ndarray, "6 h w"]:
    """Move the cells by a transform of the pixels."""
    return np.stack([warp_affine(plane, transform / (1, 1, CELL_PX)) for plane in cells])


def is_hazy(image: Image) -> bool:
    """Return ``RunningPlate.is_hazy`` for a frame of any size."""
    return RunningPlate(ForegroundDetection().resize(image)).is_hazy


def windows_around(tiles: Bool[np.ndarray, "rows columns"]) -> list[Slices]:
    """Return disjoint windows, in pixels, that cover these tiles of ``SIZE_MULTIPLE`` pixels with a margin."""
    covered = cv2.dilate(tiles.view(np.uint8), _MARGIN_TILES)
    step = _WINDOW_STEP_PX // SIZE_MULTIPLE
    while True:
        boxes = []
        for left, top, width, height, _ in cv2.connectedComponentsWithStats(covered, connectivity=4)[2][1:].tolist():
            spans = zip((top, left), (height, width), tiles.shape, strict=True)
            lengths = [(start, min(side, -(-length // step) * step), side) for start, length, side in spans]
            boxes.append(
                [slice(min(start, side - length), min(start + length, side)) for start, length, side in lengths]
            )
        if all(covered[tuple(box)].all() for box in boxes):
            break
        for box in boxes:
            covered[tuple(box)] = 1
    if (
        len(boxes) > 1
        and (np.count_nonzero(covered) - tiles.size) * SIZE_MULTIPLE**2 + (len(boxes) - 1) * _PASS_OVERHEAD_PX > 0
    ):
        boxes = [[slice(0, side) for side in tiles.shape]]
    scaled = [[slice(span.start * SIZE_MULTIPLE, span.stop * SIZE_MULTIPLE) for span in box] for box in boxes]
    return [(rows, columns) for rows, columns in scaled]
