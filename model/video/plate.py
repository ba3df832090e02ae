"""A causal background model in constant memory, and the input that ``ForegroundNetwork`` gets from it.

All levels are logarithms of the pixel values. A change of exposure is then an offset, and a shadow differs from the
plate by the same amount on dark and on bright ground.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.resize import resize_area, resize_linear
from model.masks.shapes import Image
from model.networks.foreground_network import CELL_PX, NUM_FEATURES, SIZE_MULTIPLE
from model.video.registration import CameraStep, warp_plane

GRID = (..., slice(3, None, 8), slice(3, None, 8))
"""The pixels from which light and contrast are estimated."""

_WINDOW = 11  # in grid points. An object that fills less than half of it is not taken for light
_STEP = 0.005  # OpenCV's large median filters need 8 bits, so the logarithms are quantised
_BLACK = np.float32(4)  # grey levels that are added before the logarithm, which limits the noise of dark pixels
_MIN_CHANGE = 0.035  # waves and foliage change the local median by less
_MIN_FRACTION = 0.12  # of the view; a smaller change may be the shadow of an object


def local_light(
    change: Float[np.ndarray, "h w"], is_background: Bool[np.ndarray, "h w"]
) -> Float[np.ndarray, "h w"] | None:
    """Return the smooth part of a change in log brightness on ``GRID``, by a median filter; None if it has none.

    A cloud's shadow or a lamp causes such a part. ``change`` has a median of 0. Objects are replaced by a chequerboard
    of extreme values, which a median ignores.
    """
    if (is_background & (np.abs(change) > _MIN_CHANGE)).mean() < _MIN_FRACTION:
        return None
    extremes = 255 * (np.indices(change.shape).sum(0) % 2)
    steps = np.where(is_background, np.clip(change / _STEP + 128.5, 0, 255), extremes).astype(np.uint8)
    median = cv2.medianBlur(np.pad(steps, _WINDOW, "reflect"), _WINDOW)[_WINDOW:-_WINDOW, _WINDOW:-_WINDOW]
    is_known = cv2.blur(is_background.astype(np.float32), (_WINDOW, _WINDOW)) > 0.4
    light = (median - np.float32(128)) * _STEP * is_known
    if (is_background & (np.abs(light) > _MIN_CHANGE)).mean() < _MIN_FRACTION:
        return None
    return np.asarray(cv2.blur(light, (5, 5)), np.float32)


def in_one_light(
    frames: UInt8[np.ndarray, "n H W 3"], objects: Bool[np.ndarray, "n H W"]
) -> UInt8[np.ndarray, "n H W 3"]:
    """Return aligned frames in the light of the first, if it changes locally. Their median then has no seams."""
    levels = np.log(np.moveaxis(frames, -1, 0)[GRID].mean(0, np.float32) + _BLACK)
    exposures = np.median(levels - levels[0], (1, 2), keepdims=True)
    lights = list(map(local_light, levels - levels[0] - exposures, ~(objects[GRID] | objects[0][GRID])))
    if all(light is None for light in lights):
        return frames
    relit = np.empty_like(frames)
    for index, (exposure, light) in enumerate(zip(exposures, lights, strict=True)):
        gain = resize_linear(np.exp(-exposure if light is None else -exposure - light), objects.shape[1:])
        relit[index] = np.rint((frames[index] + _BLACK) * gain[..., None] - _BLACK).clip(0, 255)
    return relit


Slices = tuple[slice, slice]
"""Rows and columns of a frame."""

WHOLE: Slices = (slice(None), slice(None))

SETTLED_FRAMES = 60
"""The weight of a plate that no longer needs every frame, such as that of a whole clip."""

# The network was trained with these values, so they belong to its weights and are no settings.
_LEVELS = np.log((np.arange(256) + 24) / 128).astype(np.float32)  # the offset limits the noise of dark pixels
_MEMORY_SECONDS = 4.0
_MEMORY_FRAMES = (12.0, 100.0)
_RECENT_SECONDS = 0.3
_SAMPLE_SECONDS = 0.05  # the time that is assumed between the samples of a whole clip

# the standard deviation to which a frame is stretched, and the factor's limits
_CONTRAST = 0.4
_GAIN = (0.8, 4.0)

_NOISE = 0.01
_MAX_SMEAR_PX = 3.0  # a moving camera's plate remembers as many frames as parallax takes to displace it so far
_MOVING_MEMORY_FRAMES = (6.0, 12.0)
_SMALL_ERROR_PX = 0.15
_NUM_PLANES = 16  # the features and one of padding, with which the transposition is three times as fast
_NUM_SHARP_PLANES = 4  # of the state: the plate and the previous frame
_STRIP_PX = 13_000  # the features of so many pixels stay in the cache
_MARGIN = np.ones((3, 3), np.uint8)

_STRONG_CONTRAST = math.log(1.9)
_HAZY_FRACTION = 0.002


class RunningPlate:
    """A selective running average of the background, with the statistics that tell objects from moving scenery.

    For each frame, call ``observe``, run the network on ``features``, and pass its output to ``update``. The network
    thus decides what the plate learns: nothing under an object, and quickly where the plate shows a ghost.

    Attributes:
        plate: the background's levels, [3, h, w].
        spread: the mean deviation of the background from the plate, which is large on water and foliage.
        activity: the mean deviation of the frames from their recent average, whether objects caused it or not.
        weight: the number of frames that support the plate, up to a few seconds' worth.
        probability: the foreground of the last frame.
        levels: the current frame, [3, h, w].
        difference: ``levels`` minus ``plate``.
        deviation: its largest magnitude among the three colours.
        gain: the factor that gives the scene a standard contrast, which undoes haze.
        error_px: the recent mean of ``CameraStep.error_px`` while the plate follows a camera, and otherwise None.
    """

    def __init__(self, image: Image) -> None:
        self.levels = _levels(image)
        self.state = np.zeros((9, *image.shape[:2]), np.float32)
        """All planes that persist between frames, for moving them together."""
        self.plate = self.state[:3]
        self._previous, self._recent, self.spread, self.activity, self.weight, self.probability = self.state[3:]
        self.plate[:] = self.levels
        self.state[3:5] = _grey(self.levels)
        self.num_frames = 0.0
        self.error_px: float | None = None
        self.observe(image)

    def observe(self, image: Image) -> None:
        """Take the next frame, which is aligned with the plate, and match the model's exposure to it."""
        self.levels = _levels(image)
        self._grey = _grey(self.levels)
        is_background = self.probability[GRID] < 0.5
        if 4 * np.count_nonzero(is_background) > is_background.size:
            changes = np.sort((self.levels[GRID] - self.plate[GRID])[:, is_background])
            exposure = changes[:, changes.shape[1] // 2]
            self.plate += exposure[:, None, None]
            self.state[3:5] += exposure.mean()
            residual = self._grey[GRID] - _grey(self.plate[GRID])
            if self.error_px is None and (light := local_light(residual, is_background)) is not None:
                self.state[:5] += resize_linear(light, self._grey.shape)
        sample = _grey(self.plate[GRID]) if is_background.size else self._grey
        self._mean = float(sample.mean())
        self.gain = float(np.clip(_CONTRAST / (sample.std() + 1e-3), *_GAIN))
        self.difference = self.levels - self.plate
        self.deviation = np.abs(self.difference).max(0)

    def features(
        self, prior: Float[np.ndarray, "h w"] | None = None, window: Slices = WHOLE, with_error: bool = True
    ) -> Float[np.ndarray, "rows columns c"]:
        """Return the network's input within ``window``. ``prior`` is the foreground according to other cues.

        A network that was trained on static cameras alone does not know ``error_px``, and needs ``with_error=False``.
        """
        rows = range(len(self._grey))[window[0]]
        out = np.empty((*self._grey[window].shape, _NUM_PLANES), np.float32)
        step = max(1, _STRIP_PX // out.shape[1])
        for start in range(0, len(rows), step):
            strip = rows[start : start + step]
            planes = self._planes(prior, (slice(strip.start, strip.stop), window[1]), with_error)
            # Channels last is the faster layout for convolutions, and OpenCV transposes several times as fast as torch.
            cv2.transpose(planes.reshape(_NUM_PLANES, -1), out[start : start + step].reshape(-1, _NUM_PLANES))
        return out

    def _planes(
        self, prior: Float[np.ndarray, "h w"] | None, window: Slices, with_error: bool
    ) -> Float[np.ndarray, "c rows columns"]:
        planes = (..., *window)
        grey = self._grey[window]
        gain = self.gain
        out = np.empty((_NUM_PLANES, *grey.shape), np.float32)
        colours = out[:4]
        signed = out[4:9]
        magnitudes = out[9:12]
        colours[:3] = self.levels[planes]
        colours[3] = _grey(self.plate[planes])
        colours -= self._mean
        colours *= gain / _CONTRAST
        signed[:3] = self.difference[planes]
        np.subtract(grey, self.state[3:5][planes], out=signed[3:])
        scale = np.abs(signed)  # a signed square root keeps faint and strong differences in range
        scale += 0.05 / gain
        scale *= 0.1 / gain
        signed /= np.sqrt(scale, out=scale)
        np.divide(self.deviation[window], 4 * (self.spread[window] + _NOISE), out=magnitudes[0])
        np.multiply(self.state[5:7][planes], 16 * gain, out=magnitudes[1:])
        np.sqrt(magnitudes, out=magnitudes)
        magnitudes -= 0.5
        out[12] = 1 - 16 / (self.weight[window] + 8)
        if with_error and self.error_px is not None:  # less reliable than any plate of a static camera
            out[12] -= 1 + 0.4 * math.log1p(self.error_px / _SMALL_ERROR_PX)
        np.multiply(self.probability[window], 1.5, out=out[13])
        out[14] = 0 if prior is None else 2 * prior[window] - 1
        out[NUM_FEATURES:] = 0
        return out

    def update(
        self, probability: Float[np.ndarray, "h w"], stale: Float[np.ndarray, "h w"], seconds: float, stride: int = 1
    ) -> Float[np.ndarray, "h w"]:
        """Learn from the observed frame, ``seconds`` after the last; return how far each pixel moved towards it.

        ``stride`` frames of the footage have passed. The plate averages as many frames as if it had seen them all,
        since with fewer it absorbs slow objects.
        """
        memory = min(max(_MEMORY_SECONDS * stride / seconds, _MEMORY_FRAMES[0]), _MEMORY_FRAMES[1])
        self.probability[:] = probability
        visible = np.square(1 - cv2.dilate(probability, _MARGIN))
        trusted = 1 - np.square(stale) * visible
        np.minimum(self.weight * trusted + visible, memory, out=self.weight)
        rate = visible / (self.weight + (1e-3 if self.num_frames else 1.0))
        self.plate += rate * self.difference
        motion = self._grey - self._recent
        if self.num_frames:
            pace = 1 / min(self.num_frames, memory)
            self.spread += (self.deviation - self.spread) * (visible * trusted * pace)
            self.activity += (np.abs(motion) - self.activity) * pace
        self._recent += motion * min(0.5, -math.expm1(-seconds / _RECENT_SECONDS))
        self._previous[:] = self._grey
        self.num_frames += 1
        return np.asarray(rate, np.float32)

    @property
    def is_unrelated(self) -> bool:
        """Whether the observed frame shows another scene than the plate."""
        deviation = self.deviation[GRID]
        spread = self.spread[GRID]
        is_changed = (deviation > 3 * spread + 10 * _NOISE / self.gain) & (self.probability[GRID] < 0.5)
        return bool(is_changed.mean() > 0.7)

    @property
    def is_hazy(self) -> bool:
        """Whether the observed frame has hardly any strong edge or deviation, as in fog, murky water or dusk.

        A distinct object has either, and faint changes beside it are mostly its shadows and reflections.
        """
        size = tuple(max(1, side // CELL_PX) for side in self._grey.shape)
        edges = cv2.morphologyEx(resize_area(self._grey, size), cv2.MORPH_GRADIENT, _MARGIN)
        is_strong = np.maximum(edges, resize_area(self.deviation, size)) > _STRONG_CONTRAST
        return bool(is_strong.mean() < _HAZY_FRACTION)

    def changed_tiles(self, min_change: float, prior: Float[np.ndarray, "h w"] | None) -> Bool[np.ndarray, "_ _"]:
        """Return the tiles that hold an object, or a cell that deviates by ``min_change`` times its spread."""
        excess = self.deviation - min_change * np.minimum(self.spread, 4 * _NOISE)
        excess += self.probability if prior is None else self.probability + (prior > 0.5)
        cells = resize_area(excess, tuple(side // CELL_PX for side in excess.shape)) > 2 * _NOISE / self.gain
        tiles = resize_area(cells * np.uint8(255), tuple(side // SIZE_MULTIPLE for side in excess.shape))
        return tiles > 0

    def image(self) -> Image:
        """Return the plate as an RGB image."""
        return np.asarray(cv2.convertScaleAbs(cv2.merge(list(np.maximum(128 * np.exp(self.plate) - 24, 0)))), np.uint8)

    def absorb(self, pixels: Bool[np.ndarray, "h w"]) -> None:
        """Make these pixels of the observed frame the background."""
        np.copyto(self.plate, self.levels, where=pixels)
        self.probability[pixels] = 0

    def move(self, transform: Float[np.ndarray, "_ 3"], image: Image) -> Bool[np.ndarray, "h w"]:
        """Warp the model to a frame by an affine transform or a homography; return the pixels that are new in view."""
        homography = np.vstack([transform, np.eye(3)[len(transform) :]])
        for number, plane in enumerate(self.state):
            plane[:] = warp_plane(plane, homography, keeps_detail=number < _NUM_SHARP_PLANES)
        is_new = cv2.warpPerspective(np.ones_like(self.weight), homography, image.shape[1::-1]) < 0.9
        self.levels = _levels(image)
        np.copyto(self.plate, self.levels, where=is_new & (self.probability < 0.5))
        np.copyto(self.state[3:5], _grey(self.levels), where=is_new)
        self.weight[is_new] = 1
        return is_new

    def follow(self, step: CameraStep, image: Image) -> Bool[np.ndarray, "h w"]:
        """Like ``move``, for each frame of a moving camera. With more parallax, the model forgets sooner."""
        is_new = self.move(step.homography, image)
        self.error_px = step.error_px if self.error_px is None else 0.7 * self.error_px + 0.3 * step.error_px
        memory = float(np.clip(_MAX_SMEAR_PX / (self.error_px + 1e-3), *_MOVING_MEMORY_FRAMES))
        np.minimum(self.weight, memory, out=self.weight)
        return is_new

    def settle(
        self, samples: Iterable[tuple[Image, Bool[np.ndarray, "h w"]]], support: UInt8[np.ndarray, "h w"]
    ) -> None:
        """Learn the statistics of aligned frames outside their objects, for a plate that is their median.

        ``support`` is that of ``model.video.background.Background``.
        """
        for image, objects in samples:
            self.weight[:] = SETTLED_FRAMES
            self.observe(image)
            self.update(objects.astype(np.float32), np.zeros_like(self.weight), _SAMPLE_SECONDS)
        self.weight[:] = 1 + support * np.float32(SETTLED_FRAMES / 255)

    def resume_at(self, image: Image) -> None:
        """Forget the last frames but keep the background, before a frame that does not follow them."""
        self.probability[:] = 0
        self.observe(image)
        self.state[3:5] = self._grey


def _levels(image: Image) -> Float[np.ndarray, "3 h w"]:
    levels = np.empty((3, *image.shape[:2]), np.float32)
    for channel, plane in zip(cv2.split(image), levels, strict=True):
        cv2.LUT(channel, _LEVELS, plane)
    return levels


def _grey(levels: Float[np.ndarray, "3 h w"]) -> Float[np.ndarray, "h w"]:
    return np.asarray((levels[0] + levels[1] + levels[2]) * np.float32(1 / 3))
