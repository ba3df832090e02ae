"""Lists of frames and of probabilities in temporary files, so that memory does not grow with a chunk."""

from __future__ import annotations

import io
import math
import os
import pickle
import tempfile
import weakref
import zlib
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from typing import Any, TypeVar, overload

import cv2
import numpy as np
import torch
from jaxtyping import Float
from numpy.typing import NDArray
from torch import Tensor

from model.foreground.choose import group_mask
from model.masks.shapes import Image

_Item = TypeVar("_Item")

_JPEG = (cv2.IMWRITE_JPEG_QUALITY, 100)  # optical flow is sensitive to compression
_LEVELS = 65535  # uint16 takes half the space of float32, with an error of 8e-6
_LOGIT_RANGE = 32


class FrameSpool(Sequence[Image]):
    """A list of RGB frames of one size, stored exactly or as JPEG. A slice shares the file, and reads nothing."""

    def __init__(self, *, as_jpeg: bool) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_frames_")  # noqa: SIM115 - closed by the finaliser
        weakref.finalize(self, self._file.close)
        self._as_jpeg = as_jpeg
        self._spans = list[tuple[int, int]]()
        self._shape: tuple[int, ...] = ()
        self._whole: FrameSpool | None = None  # keeps the file of a slice open

    def append(self, image: Image) -> None:
        """Add the next frame."""
        data = cv2.imencode(".jpg", cv2.cvtColor(image, cv2.COLOR_RGB2BGR), _JPEG)[1] if self._as_jpeg else image
        self._spans.append((data.nbytes, self._file.tell()))
        self._shape = image.shape
        self._file.write(np.ascontiguousarray(data).data)
        self._file.flush()

    def __len__(self) -> int:
        return len(self._spans)

    @overload
    def __getitem__(self, index: int) -> Image: ...
    @overload
    def __getitem__(self, index: slice) -> FrameSpool: ...
    def __getitem__(self, index: int | slice) -> Image | FrameSpool:
        if isinstance(index, slice):
            part = copy(self)
            part._spans = self._spans[index]
            part._whole = self
            return part
        data = np.frombuffer(os.pread(self._file.fileno(), *self._spans[index]), np.uint8)
        return np.asarray(cv2.imdecode(data, cv2.IMREAD_COLOR_RGB) if self._as_jpeg else data.reshape(self._shape))


class ObjectSpool(Iterable[_Item]):
    """Pickled objects that can be iterated repeatedly. The file has no name, so no other process can replace it."""

    def __init__(self, items: Iterable[_Item]) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_objects_")  # noqa: SIM115 - closed by the finaliser
        weakref.finalize(self, self._file.close)
        self._spans = [(self._file.tell(), self._file.write(pickle.dumps(item))) for item in items]
        self._file.flush()

    def __iter__(self) -> Iterator[_Item]:
        return (pickle.loads(os.pread(self._file.fileno(), length, start)) for start, length in self._spans)


class ProbabilitySpool:
    """A list of tensors [k, h, w] with values in 0..1, stored on disk so that memory does not grow with a clip.

    A frame [h, w] stands for two segments, its complement and itself, and takes half the space. One that repeats
    the last takes none. The file is deleted with the object. Pickling copies its content, so a spool can move between
    Ray workers.
    """

    def __init__(self, frames: Iterable[Float[Tensor, "*k h w"]] = ()) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_segments_")  # noqa: SIM115 - closed by the finaliser
        weakref.finalize(self, self._file.close)
        self._stored_shape: tuple[int, ...] = (0, 0, 0)
        self._offsets = list[int]()
        self._last = b""
        self.extend(frames)

    @property
    def frame_shape(self) -> tuple[int, ...]:
        """Segments, rows and columns."""
        return (2, *self._stored_shape)[-3:]

    def extend(self, frames: Iterable[Float[Tensor, "*k h w"]]) -> None:
        """Append frames, which all have the same shape."""
        for probabilities in frames:
            self._stored_shape = tuple(probabilities.shape)
            values = probabilities.detach().cpu().float().numpy().reshape(1, -1)
            levels = cv2.addWeighted(values, _LEVELS, values, 0, 0, dtype=cv2.CV_16U)  # rounds and clips at once
            self._write(levels.tobytes())

    def repeat(self) -> None:
        """Append the last frame again."""
        self._offsets.append(self._offsets[-1])

    def _write(self, levels: bytes) -> None:
        if self._offsets and levels == self._last:
            self.repeat()
            return
        self._offsets.append(self._file.tell())
        self._last = levels
        self._file.write(levels)
        self._file.flush()

    def __len__(self) -> int:
        return len(self._offsets)

    def __getitem__(self, frame: int) -> Float[Tensor, "k h w"]:
        levels = self._read(frame)
        levels = np.array([_LEVELS - levels, levels]) if levels.ndim == 2 else levels
        return torch.from_numpy(levels.astype(np.float32) / _LEVELS)

    def group(self, frame: int, segments: tuple[int, ...] = (1,)) -> Float[Tensor, "h w"]:
        """Return the probability of belonging to any of ``segments`` in one frame."""
        if len(self._stored_shape) == 2 and segments == (1,):
            return torch.from_numpy(np.divide(self._read(frame), _LEVELS, dtype=np.float32))
        return group_mask(self[frame], segments)

    def groups(self, segments: tuple[int, ...] = (1,)) -> Iterator[Float[Tensor, "h w"]]:
        """Yield ``group`` of every frame."""
        return (self.group(frame, segments) for frame in range(len(self)))

    def _read(self, frame: int) -> NDArray[np.uint16]:
        num_bytes = 2 * math.prod(self._stored_shape)
        content = os.pread(self._file.fileno(), num_bytes, self._offsets[frame])
        return np.frombuffer(content, np.uint16).reshape(self._stored_shape)

    def __iter__(self) -> Iterator[Tensor]:
        return map(self.__getitem__, range(len(self)))

    def __reduce__(self) -> tuple[Any, ...]:
        compressor = zlib.compressobj(level=1)
        parts = [compressor.compress(self._read(frame).data) for frame in range(len(self))]
        return type(self), (), (self._stored_shape, len(self), b"".join([*parts, compressor.flush()]))

    def __setstate__(self, state: tuple[tuple[int, ...], int, bytes]) -> None:
        self._stored_shape, length, content = state
        frames = io.BytesIO(zlib.decompress(content))
        for _ in range(length):
            self._write(frames.read(2 * math.prod(self._stored_shape)))


def packed_cells(cells: Float[np.ndarray, "6 h w"]) -> Float[Tensor, "6 h w"]:
    """Map the logits of a detector to 0..1 linearly, so that a ``ProbabilitySpool`` can hold them."""
    return torch.from_numpy(cells / _LOGIT_RANGE + 0.5)


def unpacked_cells(packed: Float[Tensor, "6 h w"]) -> Float[np.ndarray, "6 h w"]:
    """Undo ``packed_cells``."""
    return np.asarray((packed.numpy() - 0.5) * _LOGIT_RANGE)
