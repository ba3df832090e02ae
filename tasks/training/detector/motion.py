"""Raw evidence of motion in a window, by which a training verifies its labels and the gate verifies objects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.boxes import Box
from model.masks.resize import resize_linear
from model.masks.shapes import Mask
from model.video.background import difference
from model.video.change import changes
from model.video.footage import Footage
from model.video.predictor import FRAME_RATE
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.training.detector.tracks import window_of

_MIN_CHANGE = 1.5  # in multiples of the noise
_MIN_CHANGED = 0.3  # of the box of an object
_MIN_DIFFERENCE = 2.0  # from a static plate: so many grey levels beyond this multiple of the usual difference
_BLUR_PX = 5


class WindowMotion:
    """How some ``frames`` of footage differ from their plates. Nothing in it is learned."""

    def __init__(self, footage: Footage, frames: Sequence[int]) -> None:
        self.footage = footage
        self.frames = frames

    @cached_property
    def levels(self) -> list[Float[np.ndarray, "h w"]]:
        """The ``changes`` of the frames."""
        return list(changes(self.footage.camera, self.frames, self.footage.frame_rate))

    @cached_property
    def changed(self) -> dict[int, Mask]:
        """Which pixels differ from the plate, by frame.

        In dense traffic, the local noise of ``levels`` is that of the objects, so a static plate is also compared
        with the noise of the whole frame.
        """
        footage = self.footage
        found = {}
        for frame, change in zip(self.frames, self.levels, strict=True):
            found[frame] = resize_linear(change, footage.size) > _MIN_CHANGE
            if footage.has_plate(frame):
                grey = cv2.blur(difference(*footage.pair(frame)).astype(np.float32), (_BLUR_PX, _BLUR_PX))
                found[frame] |= grey > _MIN_DIFFERENCE * (np.median(grey[::4, ::4]) + 1)
        return found

    def changes_within(self, boxes: Mapping[int, Box]) -> bool:
        """Return whether the boxes of a track usually lie on change."""
        seen = [self.changed[frame][window_of(box)] for frame, box in boxes.items() if frame in self.changed]
        fractions = [each.mean() for each in seen if each.size]
        return bool(fractions and np.median(fractions) > _MIN_CHANGED)


def read_footage(window: Window, max_pixels: int, frames: Sequence[int] | None = None) -> Footage:
    """Return the frames of a window, or some of them, at about this size and with their plates."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    frames = frames or window.frames
    images = (np.ascontiguousarray(reader.read_image(0, frame).permute(1, 2, 0).numpy()) for frame in frames)
    duration = reader.read_seconds(0, frames[-1]) - reader.read_seconds(0, frames[0])
    return Footage(images, (len(frames) - 1) / duration if duration > 0 else FRAME_RATE, max_pixels)
