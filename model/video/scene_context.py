"""What the student and the change network see besides a frame: a background plate, and neighbouring frames."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Bool, UInt8

from model.masks import Image
from model.video.background import (
    IDENTITY,
    Background,
    difference,
    estimate_background,
    evenly_spaced,
    match_exposure,
    warp_affine,
)
from model.video.camera import Stretch, relative

_MIN_FRAMES = 8  # fewer have no usable median
_NEIGHBOUR_GAP = 2  # frames, as in the networks' training
_EXCLUSION = np.ones((5, 5), np.uint8)


class SceneContext:
    """Aligns the frames of a stretch with their plate and with each other. Training and inference share it.

    Attributes:
        samples: indices of the evenly spaced frames from which the background is estimated.
        has_plate: whether the camera is static for long enough to give the student a background model.
    """

    def __init__(self, stretch: Stretch) -> None:
        self.frames = stretch.images
        self._transforms = stretch.transforms
        self.samples = evenly_spaced(len(self.frames))
        self.has_plate = stretch.is_static and len(self.frames) >= _MIN_FRAMES

    def background(self, objects: Sequence[Bool[np.ndarray, "h w"]] = (), *, has_margin: bool = True) -> Background:
        """Return the temporal median without ``objects``, one mask per sample, and without a margin around them."""
        return estimate_background(*self.aligned_samples(objects, has_margin=has_margin))

    def aligned_samples(
        self, objects: Sequence[Bool[np.ndarray, "h w"]] = (), *, has_margin: bool = True
    ) -> tuple[UInt8[np.ndarray, "n h w 3"], Bool[np.ndarray, "n h w"]]:
        """Return the samples and their ``objects`` as the camera of the middle frame sees them."""
        backs = [relative(self._transforms[index], IDENTITY) for index in self.samples]
        aligned = np.stack([warp_affine(self.frames[i], back) for i, back in zip(self.samples, backs, strict=True)])
        excluded = np.zeros(aligned.shape[:3], bool)
        for number, mask in enumerate(each.view(np.uint8) for each in objects):
            excluded[number] = warp_affine(cv2.dilate(mask, _EXCLUSION) if has_margin else mask, backs[number]) > 0
        return aligned, excluded

    def aligned(
        self, index: int, background: Background | None, *, is_stills: bool = False
    ) -> tuple[Image, list[Image], Background | None]:
        """Return a frame, and two neighbouring frames and the background model as its camera sees them.

        The neighbours are an earlier and a later frame; at an end, the one on the other side stands in. Stills get
        two different ones if possible, since the objects of one that is used twice would look present.
        """
        frame = self.frames[index]
        transform = self._transforms[index]
        inside = range(len(self.frames))
        steps = (-1, 1, -2, 2) if is_stills else (-_NEIGHBOUR_GAP, _NEIGHBOUR_GAP)
        others = (2 * ([index + step for step in steps if index + step in inside] or [index]))[:2]
        neighbours = [warp_affine(self.frames[i], relative(self._transforms[i], transform), frame) for i in others]
        return frame, neighbours, background and background.warped(transform, frame)

    def inputs(self, index: int, background: Background | None) -> UInt8[np.ndarray, "10 h w"]:
        """Return the student's input. Without a background model, the plate is the earlier neighbour."""
        frame, neighbours, here = self.aligned(index, background)
        if here is None:
            plate = neighbours[0]
            spread, support = np.zeros((2, *frame.shape[:2]), np.uint8)
        else:
            plate = match_exposure(here.plate, frame)
            spread = here.spread
            support = here.support
        changes = [difference(frame, neighbour) for neighbour in neighbours]
        return np.stack([*cv2.split(frame), *cv2.split(plate), spread, *changes, support])
