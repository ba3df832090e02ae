"""Streaming shot boundary detection.

Optical flow across a cut is meaningless, so every shot is processed on its own. Cuts are found on thumbnails:

1. **Candidates.** The mean HSV difference to the previous frame is well above that of the neighbouring frames, as in
   PySceneDetect's adaptive detector, or the colour histogram changes completely.
2. **Verification.** A candidate is discarded if both frames show the same scene: their structure correlates after
   histogram matching and motion compensation (exposure jumps, flashes, dropped frames), or the footage moves fast and
   their colour histograms agree. It is also discarded if the whole frame turns brighter or darker and the scene returns
   within ``MAX_FLASH_FRAMES``.

A switch between colour and the monochrome image of infrared is always a cut, because neither background fits the other.

Blank (uniform) frames have nothing to compare. A short run of them stays in the current shot, and the frames on either
side are compared instead. A longer run is a shot of its own if it is black or begins abruptly, so a fade through black
separates two shots. Slow dissolves, and jump cuts that keep the background, are not detected.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, groupby, islice, takewhile
from operator import itemgetter

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks.resize import resize_fast, resize_nearest
from model.masks.shapes import Image
from tasks.footage.frames import Frame

MAX_FLASH_FRAMES = 8
"""Longest flash. Also the number of frames that are read ahead at a candidate; other frames are yielded at once."""

_THUMBNAIL_SIZE = (64, 48)  # width, height
_SAMPLED_SIZE = (256, 192)  # the pixels that it averages
_COARSE_SIZE = (24, 14)  # for the HSV difference: at this size a cut changes as much as at full size, motion much less
_MIN_CHANGE = 10.0  # mean absolute HSV difference of a candidate, of 255
_MIN_RATIO = 2.0  # of a candidate's change to the median change of its neighbours
_FAST_MOTION_FRACTION = 0.4  # motion is fast if a neighbouring change reaches this fraction of the candidate's
_MIN_CORRELATION = 0.35  # of two frames of one scene, on a scale from the chance level to 1
_MAX_CHANCE = 0.7  # a symmetric scene also matches itself upside down
_NEW_COLOURS_OVERLAP = 0.45  # a frame with less histogram overlap is a candidate however fast its neighbours change
_MIN_COLOUR_OVERLAP = 0.62  # histogram overlap of two frames of one fast-moving scene
_MIN_GREY_OVERLAP = 0.85  # the same for greyscale footage, whose histograms differ less between scenes
_FLASH_FRACTION = 0.9  # of the pixels, which a flash changes in the same direction
_EDGE_FLASH_FRAMES = 2  # at the start or end of a video, where the scene cannot be seen on both sides of a flash
_MAX_MONOCHROME_CHROMA = 1.0  # of 255: the mean range of a pixel's channels
_MIN_COLOUR_CHROMA = 4.0
_BLANK_RANGE = 12  # of 255: the largest contrast of a blank frame, and the brightest value of a black one


@dataclass(frozen=True, eq=False)
class _Thumbnail:
    """A frame, its RGB thumbnail, and its mean HSV difference to the previous frame."""

    frame: Frame
    image: Image
    change: float

    @property
    def is_blank(self) -> bool:
        return max(int(np.ptp(self.image[..., channel])) for channel in range(3)) <= _BLANK_RANGE


def split_into_shots(frames: Iterable[Frame]) -> Iterator[Iterator[Frame]]:
    """Yield one iterator of frames per shot. Exhaust each before taking the next."""
    numbered = accumulate(_CutDetector(frames), lambda before, now: (before[0] + now[0], now[1]))
    for _, shot in groupby(numbered, key=itemgetter(0)):
        yield (frame for _, frame in shot)


class _CutDetector:
    """Iterates over (1 if the frame starts a new shot else 0, frame)."""

    def __init__(self, frames: Iterable[Frame]) -> None:
        self._source = _thumbnails(frames)
        self._queue: deque[_Thumbnail] = deque()  # frames that were read ahead
        self._past_changes: deque[float] = deque(maxlen=MAX_FLASH_FRAMES)
        self._reference: Image | None = None  # the last frame of this shot that is not blank
        self._follows_blank = False
        self._in_blank_shot = False
        self._flash_frames_left = 0

    def __iter__(self) -> Iterator[tuple[int, Frame]]:
        while self._ahead(1):
            current = self._queue.popleft()
            yield int(self._starts_shot(current)), current.frame
            self._past_changes.append(current.change)

    def _ahead(self, count: int = MAX_FLASH_FRAMES) -> Sequence[_Thumbnail]:
        self._queue.extend(islice(self._source, max(0, count - len(self._queue))))
        return self._queue

    def _starts_shot(self, current: _Thumbnail) -> bool:
        in_flash = self._flash_frames_left > 0
        self._flash_frames_left -= in_flash
        if current.is_blank:
            return self._starts_blank_shot(current)
        is_cut = self._in_blank_shot or (not in_flash and self._is_cut(current))
        self._follows_blank = self._in_blank_shot = False
        self._reference = current.image
        return is_cut

    def _starts_blank_shot(self, current: _Thumbnail) -> bool:
        is_black = int(current.image.max()) <= _BLANK_RANGE
        self._follows_blank = True
        if self._in_blank_shot or not (is_black or current.change >= _MIN_CHANGE):
            return False
        self._in_blank_shot = len(list(takewhile(lambda each: each.is_blank, self._ahead()))) == MAX_FLASH_FRAMES
        return self._in_blank_shot

    def _is_cut(self, current: _Thumbnail) -> bool:
        before = self._reference
        if before is not None and _switches_colour(before, current.image):
            return True
        if before is None or (not self._follows_blank and current.change < _MIN_CHANGE):
            return False
        ahead = self._ahead()
        neighbours = [*self._past_changes, *(each.change for each in ahead)]
        stands_out = current.change >= _MIN_RATIO * np.median(neighbours)
        if not (self._follows_blank or stands_out or _colour_overlap(before, current.image) < _NEW_COLOURS_OVERLAP):
            return False
        is_fast = max(neighbours) >= _FAST_MOTION_FRACTION * current.change
        if _same_scene(before, current.image, is_fast=is_fast):
            return False
        if not _is_flash(before, current.image):
            return True
        for distance, later in enumerate(ahead, start=1):
            if not later.is_blank and _same_scene(before, later.image, is_fast=True):
                self._flash_frames_left = distance
                return False
        return min(len(self._past_changes), len(ahead) + 1) > _EDGE_FLASH_FRAMES


def _thumbnails(frames: Iterable[Frame]) -> Iterator[_Thumbnail]:
    previous = None
    for frame in frames:
        image = resize_fast(resize_nearest(frame.image, _SAMPLED_SIZE[::-1]), _THUMBNAIL_SIZE[::-1])
        hsv = cv2.cvtColor(cv2.resize(image, _COARSE_SIZE, interpolation=cv2.INTER_AREA), cv2.COLOR_RGB2HSV)
        yield _Thumbnail(frame, image, 0.0 if previous is None else float(cv2.absdiff(hsv, previous).mean()))
        previous = hsv


def _switches_colour(first: Image, second: Image) -> bool:
    """Return whether one frame is monochrome and the other has colour. A flash to white or black is no switch."""
    channels = (cv2.split(image) for image in (first, second))
    ranges = (np.maximum.reduce(each) - np.minimum.reduce(each) for each in channels)
    low, high = sorted(np.minimum(each, 2 * _MIN_COLOUR_CHROMA).mean() for each in ranges)  # a logo counts for little
    if low > _MAX_MONOCHROME_CHROMA or high < _MIN_COLOUR_CHROMA:
        return False
    return all(_BLANK_RANGE < np.median(image) < 255 - _BLANK_RANGE for image in (first, second))


def _is_flash(before: Image, after: Image) -> bool:
    """Return whether nearly all pixels that changed became brighter, or nearly all darker."""
    difference = after.mean(-1) - before.mean(-1)
    brighter = (difference > 1).sum()
    darker = (difference < -1).sum()
    return bool(max(brighter, darker) >= _FLASH_FRACTION * (brighter + darker))


def show_same_scene(first: Image, second: Image) -> bool:
    """Return whether two images of any size show one scene, even after fast motion or in other light."""
    one, other = (resize_fast(image, _THUMBNAIL_SIZE[::-1]) for image in (first, second))
    return cv2.absdiff(one, other).mean() < _MIN_CHANGE or _same_scene(one, other, is_fast=True)


def _same_scene(first: Image, second: Image, *, is_fast: bool) -> bool:
    first, second = _without_bars(first, second)
    is_grey = max(np.ptp(image, axis=-1).mean() for image in (first, second)) < 2
    if is_fast and _colour_overlap(first, second) >= (_MIN_GREY_OVERLAP if is_grey else _MIN_COLOUR_OVERLAP):
        return True
    # Optical flow aligns smooth or noisy frames partly by chance. The upside-down frame measures by how much.
    chance = min(_MAX_CHANCE, _aligned_correlation(first, np.ascontiguousarray(second[::-1, ::-1])))
    return _aligned_correlation(first, second) >= chance + _MIN_CORRELATION * (1 - chance)


def _colour_overlap(first: Image, second: Image) -> float:
    """Return 1 minus the Hellinger distance between the RGB histograms of two frames."""
    one, other = (cv2.calcHist([image], [0, 1, 2], None, [12] * 3, [0, 256] * 3) for image in (first, second))
    return 1 - cv2.compareHist(one, other, cv2.HISTCMP_BHATTACHARYYA)


def _without_bars(first: Image, second: Image) -> tuple[Image, Image]:
    """Crop letterbox and pillarbox bars, whose edges would make any two frames correlate."""
    x, y, width, height = cv2.boundingRect((np.maximum(first, second).max(-1) > _BLANK_RANGE).astype(np.uint8))
    if min(width, height) < 8 or (width, height) == _THUMBNAIL_SIZE:
        return first, second
    inside = np.s_[y + 1 : y + height - 1, x + 1 : x + width - 1]
    one, other = (np.asarray(cv2.resize(image[inside], _THUMBNAIL_SIZE), np.uint8) for image in (first, second))
    return one, other


def _aligned_correlation(first: Image, second: Image) -> float:
    """Return the correlation of the local contrast of two frames, after matching exposure and warping by DIS flow."""
    greys = (np.asarray(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), np.uint8) for image in (first, second))
    source, target = sorted(greys, key=lambda grey: int(((grey < 8) | (grey > 247)).sum()))
    # Histogram matching onto the frame with more clipped pixels removes the same detail from the other one.
    counts = np.bincount(source.ravel(), minlength=256)
    source = np.sort(target, axis=None).take(np.cumsum(counts) - (counts + 1) // 2, mode="clip")[source]
    estimator = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)
    estimator.setFinestScale(0)
    grid = np.indices(source.shape, np.float32)[::-1].transpose(1, 2, 0)
    flow = estimator.calc(source, target, np.zeros(grid.shape, np.float32))
    one = _local_contrast(source)
    other = cv2.remap(_local_contrast(target), grid + flow, None, cv2.INTER_LINEAR)
    return float((one * other).sum() / np.sqrt((one**2).sum() * (other**2).sum() + 1e-3))


def _local_contrast(grey: NDArray[np.uint8]) -> NDArray[np.float32]:
    detail = grey - cv2.GaussianBlur(grey.astype(np.float32), (0, 0), 1.2)
    return np.asarray(detail / np.sqrt(cv2.GaussianBlur(detail**2, (0, 0), 3) + 4), np.float32)  # 4: sensor noise
