"""Frames in memory (NumPy arrays, torch tensors, PIL images) as footage.

The frames are validated and written to a lossless file, which the pipeline then decodes like any other footage. A video
file is used instead of a folder of images because it records the frame rate.
"""

from __future__ import annotations

import hashlib
import io
import os
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Set
from fractions import Fraction
from itertools import chain, islice
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageSequence

from tasks.base.errors import InputError
from tasks.base.limits import IMAGE_FRAME_RATE
from tasks.base.settings import Settings
from tasks.decoding.colours import Checkerboard

Pixels = NDArray[np.uint8]

_CHANNELS = (1, 3, 4)  # grey, RGB, RGBA
_MIN_SIDE = 5  # pixels; a shorter axis is a misplaced channel axis
_ROUNDING = 1e-3  # by which floats may exceed the range from 0 to 1
_EXPECTED = "a path or URI, an array [t, h, w, 3], an image, or a sequence of arrays [h, w, 3] or PIL images"


class MemoryFootage:
    """Frames in memory that can be written to a file or returned as images, once.

    Arrays, lists and tuples are validated completely by the constructor. Of an iterator only the first two frames are;
    ``write`` validates the others as they arrive.

    Raises:
        InputError: If the type, shape, dtype or values of the frames are unusable, or their sizes differ.
    """

    def __init__(self, source: Any, fps: float | None = None) -> None:
        self.fps = IMAGE_FRAME_RATE if fps is None else fps
        check_frame_rate(self.fps)
        if isinstance(source, list | tuple | np.ndarray) or _is_tensor(source):
            deque(self._validated(source), maxlen=0)
        self._rest = self._validated(source)
        self._first = [frame.copy() for frame in islice(self._rest, 2)]  # an iterator may reuse its buffer
        if not self._first:
            raise InputError(f"source has no frames: expected {_EXPECTED}")

    def images(self) -> list[Pixels]:
        """Return copies of all frames as RGB, with transparency composited as in a decoded file."""
        board = Checkerboard()
        return [
            board.composite(frame[..., :3].copy(), frame[..., 3].copy()) if frame.shape[2] == 4 else frame.copy()
            for frame in chain(self._first, self._rest)
        ]

    def write(self, folder: Path) -> Path:
        """Write the frames into ``folder`` under a name derived from their content, and return the file."""
        is_image = len(self._first) == 1
        with tempfile.TemporaryDirectory(prefix=".frames_", dir=folder) as scratch:
            file = Path(scratch) / ("image.png" if is_image else "frames.avi")
            if is_image:
                Image.fromarray(self._first[0]).save(file, compress_level=1)
            else:
                self._encode(file)
            with file.open("rb") as stream:
                digest = hashlib.file_digest(stream, "sha256").hexdigest()
            return file.replace(folder / file.with_stem(f"{file.stem}_{digest[:12]}").name)

    def _encode(self, file: Path) -> None:
        """Encode as FFVHuff, a fast lossless RGB and RGBA codec. FFmpeg's Ut Video encoder corrupts noisy frames."""
        height, width, channels = self._first[0].shape
        with av.open(str(file), "w") as container:
            rate = Fraction(self.fps).limit_denominator(1001)
            stream = container.add_stream("ffvhuff", rate=rate, options={"context": "1"})  # Huffman tables per frame
            assert isinstance(stream, av.VideoStream)
            stream.width = width
            stream.height = height
            stream.pix_fmt = "bgra" if channels == 4 else "rgb24"  # faster than the planar formats
            for pixels in chain(self._first, self._rest):
                frame = av.VideoFrame.from_ndarray(pixels, format="rgba" if channels == 4 else "rgb24")
                container.mux(stream.encode(frame))
            container.mux(stream.encode(None))

    def _validated(self, source: Any) -> Iterator[Pixels]:
        """Yield the frames as uint8 arrays with the size and the channels (RGB or RGBA) of the first one."""
        limits = Settings().decode
        first = None
        for index, frame in enumerate(_split(source)):
            name = f"frame {index} of source"
            pixels = _to_uint8(_channels_last(_to_array(frame, name), name), name)
            first = first or pixels.shape
            height, width, channels = first
            if pixels.shape[:2] != (height, width):
                got = f"{pixels.shape[1]}x{pixels.shape[0]}"
                raise InputError(f"{name} is {got}, but frame 0 is {width}x{height}: resize the frames to one size")
            if pixels.shape[2] > channels and pixels[..., 3].min() < 255:
                raise InputError(f"{name} has transparency, but frame 0 is RGB: convert all frames to RGBA or to RGB")
            if pixels.shape[2] < channels:
                pixels = np.pad(pixels, ((0, 0), (0, 0), (0, 1)), constant_values=255)
            limits.check_frame_size(width, height, name)
            limits.check_length(index + 1, index / self.fps, "source")
            yield np.ascontiguousarray(pixels[..., :channels])


def check_frame_rate(fps: float) -> None:
    """Raise InputError unless ``fps`` is a usable frame rate."""
    if not 0.01 <= fps <= 1000:
        raise InputError(f"fps={fps}: expected frames per second from 0.01 to 1000")


def rgb_frame(frame: Any, name: str) -> Pixels:
    """Return one frame in any form that ``MemoryFootage`` takes as contiguous RGB, which may share its memory."""
    pixels = _to_uint8(_channels_last(_to_array(frame, name), name), name)
    if pixels.shape[2] == 4:
        return Checkerboard().composite(pixels[..., :3].copy(), pixels[..., 3].copy())
    if pixels.strides[2] < 0:  # a reversed BGR frame, which NumPy would copy byte by byte
        return np.asarray(cv2.cvtColor(pixels[..., ::-1], cv2.COLOR_BGR2RGB), np.uint8)
    return np.ascontiguousarray(pixels)


def _is_tensor(value: object) -> bool:
    return hasattr(value, "is_floating_point")  # avoids importing torch


def _split(source: Any) -> Iterable[Any]:
    """Return the frames of a source, which may be a single image."""
    if isinstance(source, Image.Image):  # the further images of an MPO photo are previews, not frames
        return (
            [source]
            if source.format == "MPO" or getattr(source, "n_frames", 1) == 1
            else ImageSequence.Iterator(source)
        )
    shape = tuple(getattr(source, "shape", ()))
    if len(shape) == 4 and shape[0] == 3 and shape[1] not in (1, 3) and shape[3] not in _CHANNELS:
        raise InputError(f"source has shape {shape}, which looks like [3, t, h, w]: move the first axis to the end")
    if len(shape) > 4:
        raise InputError(f"source has shape {shape}: expected one clip [t, h, w, 3], without a batch axis")
    if len(shape) == 3 and shape[0] == 3 and shape[2] not in _CHANNELS and not _is_tensor(source):
        raise InputError(
            f"source has shape {shape}, which could be one RGB image or three grey frames: "
            "pass source.transpose(1, 2, 0) for an image, or list(source) for frames"
        )
    if len(shape) == 2 or (len(shape) == 3 and (shape[2] in _CHANNELS or shape[0] == 3)):
        return [source]
    if len(shape) >= 3:
        return (source[index] for index in range(shape[0]))
    try:
        frames = iter(source)
    except TypeError:
        frames = None
    if frames is None or isinstance(source, bytes | bytearray | Mapping | Set | io.IOBase):
        raise InputError(f"source is of type {type(source).__name__}: expected {_EXPECTED}")
    return frames


def _to_array(frame: Any, name: str) -> NDArray[Any]:
    if isinstance(frame, Image.Image):
        is_deep = frame.mode.startswith(("I", "F"))  # converting these to RGB would clip their values
        return np.asarray(frame if is_deep else frame.convert("RGBA" if frame.has_transparency_data else "RGB"))
    if isinstance(frame, str | os.PathLike):
        raise InputError(
            f"{name} is a path ({frame}): pass the folder of the frames, open each with PIL.Image.open, "
            "or call gwm.segment once for each video"
        )
    if _is_tensor(frame):  # NumPy has no bfloat16
        frame = frame.detach().cpu()
        return np.asarray((frame.float() if frame.is_floating_point() else frame).numpy())
    if not hasattr(frame, "__array__"):
        raise InputError(f"{name} is of type {type(frame).__name__}: expected an array [h, w, 3] or a PIL image")
    return np.asarray(frame)


def _channels_last(frame: NDArray[Any], name: str) -> NDArray[Any]:
    """Return a frame as RGB [h, w, 3] or RGBA [h, w, 4]."""
    shape = frame.shape
    if frame.ndim == 2:
        frame = frame[..., None]
    elif frame.ndim == 3 and shape[2] not in _CHANNELS and shape[0] in (1, 3):
        frame = frame.transpose(1, 2, 0)
    if frame.ndim != 3 or frame.shape[2] not in _CHANNELS or min(frame.shape[:2]) < _MIN_SIDE:
        raise InputError(
            f"{name} has shape {shape}: expected [h, w, 3], [3, h, w], [h, w] or [h, w, 4] with at least {_MIN_SIDE} "
            "pixels a side, and time as the first axis of a clip"
        )
    return frame.repeat(3, axis=2) if frame.shape[2] == 1 else frame


def _to_uint8(frame: NDArray[Any], name: str) -> Pixels:
    if frame.dtype == np.uint8:
        return frame
    expected = "expected integers from 0 to 255 or floats from 0 to 1"
    if frame.dtype.kind not in "iuf":
        raise InputError(f"{name} has dtype {frame.dtype}: {expected}")
    low = frame.min()
    high = frame.max()
    is_float = frame.dtype.kind == "f"
    if not -_ROUNDING <= low <= high <= (1 + _ROUNDING if is_float else 255):  # also true for NaN
        advice = "divide by 255" if is_float and low >= 0 and high <= 255 else "undo any normalisation, or rescale"
        raise InputError(f"{name} has {frame.dtype} values from {low:.6g} to {high:.6g}: {expected}; {advice}")
    return (np.rint(frame.astype(np.float32) * 255) if is_float else frame).astype(np.uint8)
