"""The labelled keyframes of a round, in one temporary file that the workers of a node share."""

from __future__ import annotations

import os
import socket
import tempfile
import weakref
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple, TypeVar

import numpy as np
from torch import distributed as dist

from tasks.base.errors import TrainingError
from tasks.training.detector.labels import CutOut, LabelledFrame

_Value = TypeVar("_Value")

WindowLabels = tuple[Sequence[LabelledFrame], Sequence[Sequence[CutOut]]]
"""The keyframes of a window, and the cut-outs of each of its tracks."""


class _Stored(NamedTuple):
    keyframe: LabelledFrame
    """Without the rows of its planes."""
    start: int
    num_bytes: int


class RoundMaterial:
    """The keyframes of a round, on disk, and the cut-outs of its tracks. All workers must create it together."""

    def __init__(self, windows: Iterable[WindowLabels]) -> None:
        """Raises TrainingError if the temporary folder is full."""
        self._descriptor, is_writer = _open_shared_file()
        weakref.finalize(self, os.close, self._descriptor)
        self._keyframes = list[_Stored]()
        self.cut_outs = list[Sequence[CutOut]]()
        self.num_labels = 0
        start = 0
        for keyframes, cut_outs in windows:
            self.cut_outs += cut_outs
            for keyframe in keyframes:
                planes = keyframe.planes
                if is_writer:
                    self._append(planes.tobytes())
                self._keyframes.append(_Stored(keyframe._replace(planes=planes[:0].copy()), start, planes.nbytes))
                self.num_labels += len(keyframe.objects)
                start += planes.nbytes
        of_all_workers(None)  # waits for the writer

    def __len__(self) -> int:
        return len(self._keyframes)

    def __getitem__(self, index: int) -> LabelledFrame:
        keyframe, start, num_bytes = self._keyframes[index]
        planes = np.frombuffer(os.pread(self._descriptor, num_bytes, start), np.uint8)
        return keyframe._replace(planes=planes.reshape(-1, *keyframe.planes.shape[1:]))

    def _append(self, content: bytes) -> None:
        try:
            with open(self._descriptor, "ab", closefd=False) as file:
                file.write(content)
        except OSError as error:
            raise TrainingError(
                f"the keyframes do not fit into {tempfile.gettempdir()} ({error.strerror}): expected up to 3 GB of "
                "free space there; free it, or set TMPDIR to a larger folder, and run the same command again"
            ) from error


def of_all_workers(value: _Value) -> list[_Value]:
    """Return the value that each worker has passed, in the order of their ranks."""
    if not dist.is_initialized():
        return [value]
    values = [value] * dist.get_world_size()
    dist.all_gather_object(values, value)
    return values


def _open_shared_file() -> tuple[int, bool]:
    """Return a descriptor of the file of this node's first worker, and whether that is this one.

    The file loses its name at once, so that it ends with the last process that has it open.
    """
    host = socket.gethostname()
    with tempfile.NamedTemporaryFile(prefix="gwm_keyframes_") as own:
        names = of_all_workers((host, own.name))
        first = next(name for other_host, name in names if other_host == host and Path(name).exists())
        descriptor = os.open(first, os.O_RDWR)
        of_all_workers(None)  # waits until all have opened it
    return descriptor, first == own.name
