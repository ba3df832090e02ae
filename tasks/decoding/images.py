"""Decodes image files to RGB, and reads when they were taken.

Pillow is used because it reports truncated files, which OpenCV returns half grey, and keeps the indices of palette
PNGs.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from importlib.util import find_spec
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray
from PIL import ExifTags, Image, ImageOps, ImageSequence
from pillow_heif import register_heif_opener

from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import Levels
from tasks.decoding.colours import Checkerboard, in_srgb, srgb_transform

register_heif_opener(thumbnails=False, depth_images=False, aux_images=False)

_LIMITS = DecodeLimits()
_AVIF = ("AVIF",) if find_spec("PIL.AvifImagePlugin") else ()  # Pillow 11.3 and later
FORMATS = ("JPEG", "PNG", "WEBP", "BMP", "TIFF", *_AVIF, "HEIF")
STACK_FORMATS = ("PNG", "WEBP", "TIFF", "GIF", *_AVIF)
"""Of single pictures, and of files that may hold several."""
_OUTLIER_PERCENT = 0.1  # of the pixels at either end of the value range: dead pixels and reflections


@dataclass(frozen=True, kw_only=True, eq=False)
class DecodedImage:
    """A decoded image file.

    Attributes:
        image: uint8 [H, W, 3], RGB, upright.
        is_plain_jpeg: Whether the file is an upright 8-bit sRGB JPEG, which can be stored without re-encoding.
        num_pictures: Number of images in the file. ``image`` is the first.
    """

    image: NDArray[np.uint8]
    is_plain_jpeg: bool
    num_pictures: int


def decode_image(
    data: bytes,
    name: str,
    limits: DecodeLimits = _LIMITS,
    levels: Levels | None = None,
    board: Checkerboard | None = None,
) -> DecodedImage:
    """Decode an image file to sRGB as a viewer shows it: EXIF orientation applied, transparency over a checkerboard.

    The frames of a clip share ``levels`` (the value range of high-bit-depth greyscale images) and ``board``, so that
    they look alike; None derives them from this image.

    Raises FootageError: "corrupt" if the bytes cannot be decoded, "too_large" above the pixel limit.
    """
    picture = load_picture(data, name, limits)
    orientation = picture.getexif().get(ExifTags.Base.Orientation, 1)  # 1 is upright
    is_plain = picture.format == "JPEG" and picture.mode == "RGB" and orientation == 1 and not srgb_transform(picture)
    upright = picture if orientation == 1 else ImageOps.exif_transpose(picture)
    image = to_rgb(upright, levels, board or Checkerboard())
    return DecodedImage(image=image, is_plain_jpeg=is_plain, num_pictures=count_pictures(picture))


def count_pictures(file: BinaryIO | Image.Image) -> int:
    """Return how many images ``pictures_in`` would yield, without decoding them."""
    try:
        picture = file if isinstance(file, Image.Image) else Image.open(file, formats=FORMATS)
        if picture.format != "TIFF":  # extra images in a phone's photo are a depth map or a stereo view
            return 1 if picture.format in ("JPEG", "MPO", "HEIF") else int(getattr(picture, "n_frames", 1))
        return sum(1 for _ in pictures_in(picture))
    except MemoryError:
        raise
    except Exception:  # Pillow raises many types for a damaged page, and the first page may still be intact
        return 1


def capture_seconds(picture: Image.Image) -> float | None:
    """Return the EXIF time of a photo in Unix seconds; local time counts as UTC unless its offset is given."""
    tags = picture.getexif().get_ifd(ExifTags.IFD.Exif)
    names = (ExifTags.Base.DateTimeOriginal, ExifTags.Base.SubsecTimeOriginal, ExifTags.Base.OffsetTimeOriginal)
    moment, fraction, offset = (str(tags.get(name, "")).strip("\0 ") for name in names)
    with suppress(ValueError):  # a camera whose clock was never set writes zeros or blanks
        whole = datetime.strptime(moment + (offset.strip(" :") or "Z"), "%Y:%m:%d %H:%M:%S%z")
        return whole.timestamp() + float(f"0.{fraction}")
    return None


def pictures_in(file: Image.Image) -> Iterator[Image.Image]:
    """Yield the images of a file that have the size of the first one; the others are previews."""
    size = None
    for picture in ImageSequence.Iterator(file):
        size = size or picture.size
        if picture.size == size:
            yield picture


def levels_of(picture: Image.Image) -> Levels | None:
    """Return the robust value range of a greyscale image of more than 8 bits; None for other images.

    Thermal cameras, microscopes and depth sensors use a small part of what 16 bits or floating point can hold.
    """
    return levels_of_values(np.asarray(picture)) if is_deep(picture) else None


def levels_of_values(values: NDArray[Any]) -> Levels:
    """Return the range of the finite values, ignoring outliers."""
    values = values[np.isfinite(values)]
    if not values.size:
        return 0.0, 0.0
    low, high = np.percentile(values, (_OUTLIER_PERCENT, 100 - _OUTLIER_PERCENT))
    return float(low), float(high)


def to_rgb(picture: Image.Image, levels: Levels | None, board: Checkerboard) -> NDArray[np.uint8]:
    """Return the pixels as uint8 [H, W, 3]; the arguments are as in ``decode_image``."""
    if is_deep(picture):
        values = np.asarray(picture)
        return grey_to_rgb(values, levels or levels_of_values(values))
    if picture.has_transparency_data:
        rgba = picture.convert("RGBA")
        return board.composite(np.asarray(in_srgb(rgba)), np.asarray(rgba.getchannel("A")))
    return np.ascontiguousarray(np.asarray(in_srgb(picture)))


def grey_to_rgb(values: NDArray[Any], levels: Levels) -> NDArray[np.uint8]:
    """Return values [H, W] as uint8 [H, W, 3], from black to white over ``levels``."""
    low, high = levels
    fraction = (values.astype(np.float32) - low) / ((high - low) or 1.0)
    grey = np.round(255 * np.clip(np.nan_to_num(fraction), 0, 1)).astype(np.uint8)
    return np.repeat(grey[..., None], 3, axis=-1)


def is_deep(picture: Image.Image) -> bool:
    """Return whether a picture is greyscale with more than 8 bits."""
    return picture.mode in ("I", "F") or picture.mode.startswith("I;16")


def load_picture(
    data: bytes, name: str, limits: DecodeLimits = _LIMITS, *, formats: Sequence[str] = FORMATS
) -> Image.Image:
    """Decode an image file to a Pillow image. ``formats`` lists the allowed formats by Pillow's names.

    Raises FootageError: "corrupt" when the bytes can not be decoded, "too_large" beyond the limit on pixels.
    """
    with explained(name, limits):
        picture = Image.open(io.BytesIO(data), formats=formats)
        limits.check_frame_size(picture.width, picture.height, name)
        picture.load()
    return picture


@contextmanager
def explained(name: str, limits: DecodeLimits) -> Iterator[None]:
    """Translate Pillow's errors for damaged or oversized files to FootageError."""
    try:
        yield
    except (Image.DecompressionBombError, Image.DecompressionBombWarning) as error:
        raise FootageError(
            "too_large", f"{name} is too large; {limits.expected('max_frame_pixels', 'pixels')}"
        ) from error
    except (OSError, SyntaxError, ValueError, EOFError, RuntimeError) as error:
        raise FootageError("corrupt", f"{name} can not be decoded as an image: {error}") from error
