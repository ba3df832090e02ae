"""Compact storage for the probabilities of a chunk, in a temporary file."""

from __future__ import annotations

import math
import os
import pickle
import tempfile
import weakref
import zlib
from collections.abc import Iterable, Iterator
from io import BufferedIOBase
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from numpy.typing import NDArray
from torch import Tensor

from model.foreground import group_mask

_LEVELS = 65535  # uint16 takes half the space of float32, with an error of 8e-6


class ProbabilitySpool:
    """A list of tensors [k, h, w] with values in 0..1, stored on disk so that memory does not grow with a clip.

    A frame [h, w] stands for two segments, its complement and itself, and takes half the space. The file is deleted
    with the object. Pickling copies its content, so a spool can move between Ray workers.
    """

    def __init__(self, frames: Iterable[Float[Tensor, "*k h w"]] = ()) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_segments_")  # noqa: SIM115 - closed by the finaliser
        weakref.finalize(self, self._file.close)
        self._stored_shape: tuple[int, ...] = (0, 0, 0)
        self._length = 0
        self.extend(frames)

    @property
    def frame_shape(self) -> tuple[int, ...]:
        """Segments, rows and columns."""
        return (2, *self._stored_shape)[-3:]

    def extend(self, frames: Iterable[Float[Tensor, "*k h w"]]) -> None:
        """Append frames, which all have the same shape."""
        for probabilities in frames:
            self._stored_shape = tuple(probabilities.shape)
            levels = np.rint(probabilities.detach().cpu().float().numpy() * _LEVELS).clip(0, _LEVELS)
            self._file.write(levels.astype(np.uint16).tobytes())
            self._file.flush()
            self._length += 1

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, frame: int) -> Float[Tensor, "k h w"]:
        levels = self._read(frame)
        levels = np.array([_LEVELS - levels, levels]) if levels.ndim == 2 else levels
        return torch.from_numpy(levels.astype(np.float32) / _LEVELS)

    def group(self, frame: int, segments: tuple[int, ...]) -> Float[Tensor, "h w"]:
        """Return the probability of belonging to any of ``segments`` in one frame."""
        if len(self._stored_shape) == 2 and segments == (1,):
            return torch.from_numpy(self._read(frame).astype(np.float32) / _LEVELS)
        return group_mask(self[frame], segments)

    def _read(self, frame: int) -> NDArray[np.uint16]:
        num_bytes = 2 * math.prod(self._stored_shape)
        content = os.pread(self._file.fileno(), num_bytes, range(self._length)[frame] * num_bytes)
        return np.frombuffer(content, np.uint16).reshape(self._stored_shape)

    def __iter__(self) -> Iterator[Tensor]:
        return map(self.__getitem__, range(self._length))

    def dump(self, stream: BufferedIOBase) -> None:
        """Write the spool uncompressed, for a process on the same machine. Pickling compresses it, which is slow."""
        pickle.dump((self._stored_shape, self._length), stream)
        stream.writelines(self._read(frame).data for frame in range(self._length))

    @classmethod
    def load(cls, stream: BufferedIOBase) -> ProbabilitySpool:
        """Read what ``dump`` has written. Raises EOFError if the stream ends early."""
        spool = cls()
        spool._stored_shape, spool._length = pickle.load(stream)
        num_bytes = 2 * math.prod(spool._stored_shape)
        for _ in range(spool._length):
            if spool._file.write(stream.read(num_bytes)) < num_bytes:
                raise EOFError
        spool._file.flush()
        return spool

    def __reduce__(self) -> tuple[Any, ...]:
        self._file.seek(0)
        return type(self), (), (self._stored_shape, self._length, zlib.compress(self._file.read(), level=1))

    def __setstate__(self, state: tuple[tuple[int, ...], int, bytes]) -> None:
        self._stored_shape, self._length, content = state
        self._file.write(zlib.decompress(content))
        self._file.flush()
