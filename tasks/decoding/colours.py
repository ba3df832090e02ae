"""Converts video frames and pictures to the opaque sRGB that players and image viewers show, which all results assume.

A video's colour matrix, range, transfer and primaries are honoured, as is a picture's ICC profile, such as a phone's
Display P3. Transparency is composited over a checkerboard.

For untagged video the matrix is guessed from the resolution, as players do. HDR (PQ and HLG, ITU-R BT.2100) and wide
gamuts are mapped to sRGB: the reference white of 203 nits (BT.2408) becomes white, and brighter values are clipped.
"""

from __future__ import annotations

import io
from functools import lru_cache
from itertools import product
from typing import Any, cast

import cv2
import numpy as np
from av.video.reformatter import Colorspace, VideoReformatter
from numpy.typing import NDArray
from PIL import Image, ImageCms

# Code points of ITU-T H.273, which FFmpeg uses
_RGB = 0
_UNSPECIFIED = 2
_RESERVED = 3
_BT2020 = 9
_CONSTANT_LUMINANCE = 10
_PQ = 16
_HLG = 18
_TO_BT709 = {
    9: ((1.6605, -0.5876, -0.0728), (-0.1246, 1.1329, -0.0083), (-0.0182, -0.1006, 1.1187)),  # BT.2020
    12: ((1.2249, -0.2249, 0.0000), (-0.0421, 1.0421, 0.0000), (-0.0196, -0.0786, 1.0983)),  # Display P3
}
"""Matrices from linear RGB in wide-gamut primaries to linear BT.709, derived from the chromaticities."""

_WHITE_NITS = 203.0
_HLG_NITS = 1000.0
_PQ_NITS = 10_000.0
_HLG_GAMMA = 1.2  # BT.2100, table 5, of a display of 1000 nits
_HLG_WEIGHTS = (0.2627, 0.6780, 0.0593)  # of red, green and blue in the luminance of BT.2020
_NUM_CODES = 1024  # of 10 bits
_ROWS_AT_ONCE = 32  # HDR frames are converted in strips, so that the float32 intermediate stays in the CPU cache

_SAMPLES = np.array([list(product((0, 64, 128, 192, 255), repeat=3))], np.uint8)  # colours on which a profile is tried

_GREYS = (128, 224, 32)  # mean grey levels of the possible boards, the preferred one first
_AMPLITUDE = 16  # the squares lie this far above and below the mean
_SQUARES_PER_SIDE = 32
_SIMILAR_LEVELS = 50  # grey levels within which a pixel is hard to tell from the board
_NEGLIGIBLE = 0.2  # a smaller hidden fraction of the figure is no reason to leave the preferred board


def assumed_colours(width: int, height: int) -> Colorspace:
    """Return the matrix that players assume for untagged video: BT.709 for HD, otherwise BT.601."""
    return Colorspace.ITU709 if width >= 1280 or height > 576 else Colorspace.ITU601


class RgbConverter:
    """Converts the decoded frames of one video to RGB."""

    def __init__(self) -> None:
        self._reformatter = VideoReformatter()  # reused, since a new one rebuilds its lookup tables
        self._assumed: Colorspace | None = None  # kept when the resolution changes, so that colours do not jump

    def convert(self, frame: Any, transfer: int, primaries: int) -> NDArray[np.uint8]:
        """Return a frame as uint8 [H, W, 3], possibly a non-contiguous view. The arguments are H.273 code points."""
        self._assumed = self._assumed or assumed_colours(frame.width, frame.height)
        _set_matrix(frame, self._assumed)
        if transfer not in (_PQ, _HLG) and primaries not in _TO_BT709:
            plane = self._reformatter.reformat(frame, format="rgb24", threads=1).planes[0]
            # to_ndarray would copy, and the frame is copied into shared memory anyway
            rows = np.frombuffer(memoryview(plane), np.uint8).reshape(frame.height, plane.line_size)
            return cast(NDArray[np.uint8], rows[:, : 3 * frame.width].reshape(frame.height, frame.width, 3))
        codes = self._reformatter.reformat(frame, format="gbrp10le").to_ndarray()
        return _srgb_of(cast(NDArray[np.uint16], codes), transfer, primaries)


def _set_matrix(frame: Any, assumed: Colorspace) -> None:
    """Set the colour matrix of a frame where FFmpeg would use a different one than players do."""
    if frame.format.is_rgb or frame.format.has_palette:
        return
    if frame.colorspace in (_RGB, _UNSPECIFIED, _RESERVED):
        frame.colorspace = assumed
    elif frame.colorspace == _CONSTANT_LUMINANCE:  # differs only in saturated colours
        frame.colorspace = _BT2020


def _srgb_of(codes: NDArray[np.uint16], transfer: int, primaries: int) -> NDArray[np.uint8]:
    """Convert 10-bit RGB code values [H, W, 3] to sRGB."""
    light_of = _light(transfer)
    code_of = _srgb_codes()
    full = len(code_of) - 1
    gamut = full * np.array(_TO_BT709.get(primaries, np.eye(3)), np.float32)
    shown = np.empty(codes.shape, np.uint8)
    for start in range(0, len(codes), _ROWS_AT_ONCE):
        rows = slice(start, start + _ROWS_AT_ONCE)
        scene = light_of.take(codes[rows], mode="clip")
        light = cv2.transform(scene, gamut)
        if transfer == _HLG:  # the system gamma (OOTF) of the display
            luminance = cv2.transform(scene, np.array([_HLG_WEIGHTS], np.float32))
            light *= (_HLG_NITS / _WHITE_NITS) * cv2.pow(luminance, _HLG_GAMMA - 1)[..., None]
        code_of.take(np.clip(light, 0, full).astype(np.uint16), out=shown[rows], mode="clip")
    return shown


@lru_cache
def _light(transfer: int) -> NDArray[np.float32]:
    """Return the linear light of every code value. 1 is SDR white, or the scene's peak for HLG."""
    code = np.linspace(0, 1, _NUM_CODES)
    if transfer == _PQ:  # BT.2100, table 4
        root = code ** (1 / 78.84375)
        nits = _PQ_NITS * (np.maximum(root - 0.8359375, 0) / (18.8515625 - 18.6875 * root)) ** (1 / 0.1593017578125)
        return (nits / _WHITE_NITS).astype(np.float32)
    if transfer == _HLG:  # BT.2100, table 5
        bright = (np.exp((code - 0.55991073) / 0.17883277) + 0.28466892) / 12
        return np.where(code <= 0.5, code**2 / 3, bright).astype(np.float32)
    return np.where(code <= 0.04045, code / 12.92, ((code + 0.055) / 1.055) ** 2.4).astype(np.float32)


@lru_cache
def _srgb_codes() -> NDArray[np.uint8]:
    """Return a lookup table from linear light to sRGB (IEC 61966-2-1)."""
    light = np.linspace(0, 1, 1 << 16)
    code = np.where(light <= 0.0031308, 12.92 * light, 1.055 * light ** (1 / 2.4) - 0.055)
    return np.round(255 * code).astype(np.uint8)


def srgb_transform(picture: Image.Image) -> ImageCms.ImageCmsTransform | None:
    """Return the conversion to sRGB; None if the picture needs none, or if its profile is damaged or does not fit."""
    profile = picture.info.get("icc_profile")
    mode = "CMYK" if picture.mode == "CMYK" else "RGB"
    return _transform(profile, mode) if profile and isinstance(profile, bytes) else None


def in_srgb(picture: Image.Image) -> Image.Image:
    """Return the colours of a picture in the mode RGB."""
    transform = srgb_transform(picture)
    return transform.apply(picture.convert(transform.input_mode)) if transform else picture.convert("RGB")


@lru_cache(4)
def _transform(profile: bytes, mode: str) -> ImageCms.ImageCmsTransform | None:
    try:
        transform = ImageCms.buildTransform(io.BytesIO(profile), ImageCms.createProfile("sRGB"), mode, "RGB")
    except ImageCms.PyCMSError:
        return None
    if mode == "RGB" and np.allclose(transform.apply(Image.fromarray(_SAMPLES)), _SAMPLES.astype(float), atol=2):
        return None
    return transform


class Checkerboard:
    """The background of one clip. Its static texture also anchors optical flow, which a solid colour would not.

    Any fixed board hides figures of its own brightness, so the first frame with visible pixels selects a grey, light
    or dark one. The choice is then kept, so that the background does not flicker.

    Attributes:
        is_visible: Whether any frame so far has had transparency.
    """

    def __init__(self, *, keeps_alpha: bool = False) -> None:
        self.is_visible = False
        self._keeps_alpha = keeps_alpha
        self._grey: int | None = None

    def composite(self, image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> NDArray[np.uint8]:
        """Return RGB [H, W, 3] with straight alpha [H, W] over the board; with ``keeps_alpha``, both as RGBA."""
        if self._keeps_alpha:
            return np.dstack([image, alpha])
        image = np.ascontiguousarray(image)
        if alpha.min() == 255:
            return image
        self.is_visible = True
        if self._grey is None and alpha.any():
            self._grey = _contrasting_grey(image, alpha)
        side = max(2, max(alpha.shape) // _SQUARES_PER_SIDE)
        rows, columns = ((np.arange(length) // side % 2).astype(np.uint8) for length in alpha.shape)
        board = (self._grey or _GREYS[0]) - _AMPLITUDE + 2 * _AMPLITUDE * (rows[:, None] ^ columns)
        opacity = alpha / np.float32(255)
        return np.asarray(cv2.blendLinear(image, np.dstack([board] * 3), opacity, 1 - opacity), np.uint8)


def _contrasting_grey(image: NDArray[np.uint8], alpha: NDArray[np.uint8]) -> int:
    histogram = np.bincount(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).ravel(), alpha.ravel(), minlength=256)

    def hidden_fraction(grey: int) -> float:
        similarity = np.exp(-(((np.arange(256) - grey) / _SIMILAR_LEVELS) ** 2))
        return max(_NEGLIGIBLE, float(np.average(similarity, weights=histogram)))

    return min(_GREYS, key=hidden_fraction)
