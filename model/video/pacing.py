"""Decides which frames of a static camera the networks analyse. ``propagation`` makes the masks of the others.

The interval follows how far the objects have moved for their size. A frame in which something appears is analysed at
once, and one that equals the last analysed frame hardly ever. The decision never depends on later frames.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import UInt8

from model.masks.regions import Region, components
from model.masks.resize import resize_fast
from model.masks.shapes import Image, Mask
from model.networks.foreground_network import CELL_PX
from model.video.background import mean_difference

_NOISE_LEVELS = 5  # of 255, by which a cell may exceed twice the median change in a quiet frame
_NOISE_SHARE = 0.15  # the same as a fraction of the contrast, since the objects of a dark or hazy scene are faint
_SUDDEN_LEVELS = 20  # by which it exceeds twice its recent peak when something appears
_PEAK_SECONDS = 3.0  # the time constant with which that peak fades
_MIN_AREA_PX = 12  # the outline of a smaller region flickers too much to tell its speed
_MAX_SHAKE_PX = 0.3
_MAX_SPARSE_FRAMES = 2  # the longest interval in footage that has fewer frames in ``Pacing.max_seconds``
_MIN_REACH_PX = 16  # a change so near an object, or within half its length, is its own or its shadow's
_NEIGHBOURHOOD = np.ones((5, 5), np.uint8)


@dataclass(frozen=True, kw_only=True)
class Pacing:
    """How often the networks run while the camera is static."""

    max_travel: float = 0.7
    """The fraction of its size by which the typical object may move from one analysed frame to the next."""
    max_seconds: float = 0.2
    """The longest interval while anything changes, and so the longest delay with which a faint object is found."""
    quiet_seconds: float = 1.0
    """The interval while nothing changes."""


EVERY_FRAME = Pacing(max_travel=0.0)

LIVE = Pacing(max_travel=0.4, max_seconds=0.12)
"""A stream must extrapolate its objects, which is less exact than interpolating them."""


def unchanged_since(images: Iterable[Image]) -> Iterator[int]:
    """Yield for each image the place of the one that began its run of images which differ only by noise."""
    first = None
    for place, cells in enumerate(map(_cells, images)):
        if first is None or not _is_noise(mean_difference(cells, first[1]), cells):
            first = place, cells
        yield first[0]


def _cells(image: Image) -> Image:
    return resize_fast(image, (len(image) // CELL_PX, image.shape[1] // CELL_PX))


def _is_noise(change: UInt8[np.ndarray, "h w"], cells: Image) -> bool:
    contrast = float(cv2.meanStdDev(cells)[1].mean())
    return bool(change.max() <= min(_NOISE_LEVELS, _NOISE_SHARE * contrast) + 2 * np.median(change[::4, ::4]))


class Pacer:
    """Paces one camera. Ask ``is_due`` about every frame, and call ``observe`` after each analysed one.

    Attributes:
        seconds: the time since the last analysed frame.
        stride: the number of frames since then.
    """

    def __init__(self, pacing: Pacing) -> None:
        self._pacing = pacing
        self._reference: Image | None = None
        self._interval = self.seconds = 0.0
        self.stride = 0

    def is_due(self, image: Image, seconds: float) -> bool:
        """Return whether to analyse a frame, which has the working size and comes ``seconds`` after the last one."""
        self.seconds += seconds
        self.stride += 1
        waited = self.seconds + seconds / 2  # the nearest frame, not the first one after the interval
        self._cells = _cells(image)
        if self._reference is None or self._reference.shape != self._cells.shape:
            self._reference = None
            return True
        change = self._change = mean_difference(self._cells, self._reference)
        if not self._interval or waited > self._pacing.quiet_seconds:
            return True
        if _is_noise(change, self._cells):
            return False
        longest = max(self._pacing.max_seconds, _MAX_SPARSE_FRAMES * seconds)
        return waited > min(self._interval, longest) or bool((change > self._sudden).any())

    def observe(self, mask: Mask, camera_px: float) -> None:
        """Take the foreground of the frame that was due, and how far the camera has moved since the last such one.

        After more than a tremor, the next frame is due whatever it shows.
        """
        regions = components(mask, _MIN_AREA_PX)[1]
        if self._reference is None:
            self._peaks = np.zeros(self._cells.shape[:2], np.float32)
            self._interval = 0.0
        else:
            fading = math.exp(-self.seconds / _PEAK_SECONDS)
            self._peaks = np.maximum(fading * self._peaks, cv2.dilate(self._change, _NEIGHBOURHOOD))
            self._interval = 0.0 if camera_px > _MAX_SHAKE_PX else self._next_interval(regions)
        self._sudden = _SUDDEN_LEVELS + 2 * self._peaks
        for each in regions:
            reach_px = max(_MIN_REACH_PX, max(each.mask.shape) // 2)
            near = (slice(max(0, it.start - reach_px) // CELL_PX, (it.stop + reach_px) // CELL_PX) for it in each.box)
            self._sudden[tuple(near)] = np.inf
        self._reference = self._cells
        self._mask = mask
        self.seconds = 0.0
        self.stride = 0

    def _next_interval(self, regions: Sequence[Region]) -> float:
        """Return 0 if a region is new or has outrun its last place; only the next frame can tell which."""
        around = cv2.dilate(self._mask.view(np.uint8), _NEIGHBOURHOOD)
        if not all(around[each.box].any() for each in regions):
            return 0.0
        travels = [1 - self._mask[each.box][each.mask].mean() for each in regions]
        travel = np.average(travels, weights=[each.area**0.5 for each in regions]) if regions else 0.0
        return self.seconds * self._pacing.max_travel / max(float(travel), 1e-3)
