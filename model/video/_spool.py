"""Per-frame segment probabilities in a temporary file."""

from __future__ import annotations

import tempfile
import weakref
import zlib
from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

_LEVELS = 65535  # uint16 takes half the space of float32, with an error of 8e-6


class ProbabilitySpool:
    """A list of tensors [k, h, w] with values in 0..1, stored on disk so that memory does not grow with a clip.

    The file is deleted with the object. Pickling copies its content, so a spool can move between Ray workers.
    """

    def __init__(self, frames: Iterable[Float[Tensor, "k h w"]] = ()) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_segments_")  # noqa: SIM115 - closed by the finaliser
        weakref.finalize(self, self._file.close)
        self.frame_shape: tuple[int, ...] = (0, 0, 0)
        self._length = 0
        self.extend(frames)

    def extend(self, frames: Iterable[Float[Tensor, "k h w"]]) -> None:
        """Append frames, which all have the same shape."""
        for probabilities in frames:
            self.frame_shape = tuple(probabilities.shape)
            levels = (probabilities.detach().cpu().float() * _LEVELS).round().clamp(0, _LEVELS)
            self._file.seek(0, 2)
            self._file.write(levels.numpy().astype(np.uint16).tobytes())
            self._length += 1

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, frame: int) -> Float[Tensor, "k h w"]:
        num_bytes = 2 * int(np.prod(self.frame_shape))
        self._file.seek(range(self._length)[frame] * num_bytes)
        levels = np.frombuffer(self._file.read(num_bytes), np.uint16)
        return torch.from_numpy(levels.astype(np.float32) / _LEVELS).view(self.frame_shape)

    def __iter__(self) -> Iterator[Tensor]:
        return map(self.__getitem__, range(self._length))

    def __reduce__(self) -> tuple[Any, ...]:
        self._file.seek(0)
        return type(self), (), (self.frame_shape, self._length, zlib.compress(self._file.read(), level=1))

    def __setstate__(self, state: tuple[tuple[int, ...], int, bytes]) -> None:
        self.frame_shape, self._length, content = state
        self._file.write(zlib.decompress(content))
