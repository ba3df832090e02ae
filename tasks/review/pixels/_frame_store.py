"""Random access to the frames of a clip, which are stored as JPEG in an anonymous temporary file."""

from __future__ import annotations

import os
import tempfile
import weakref

import cv2
import numpy as np

from model.masks import Image, resize_linear
from tasks.errors import InputError
from tasks.text import plural
from tasks.visualisation.pictures import jpeg_bytes

_JPEG_QUALITY = 92


class FrameStore:
    """An append-only list of frames. One thread may append while any number of threads read."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_review_")  # noqa: SIM115
        weakref.finalize(self, self._file.close)
        self._offsets = [0]

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def append(self, image: Image) -> None:
        """Store the next frame."""
        self._file.write(jpeg_bytes(image, quality=_JPEG_QUALITY))
        self._file.flush()
        self._offsets.append(self._file.tell())

    def read(self, frame: int, size: tuple[int, int] | None = None) -> Image:
        """Return a frame, resized to ``size`` (height, width) if that is given."""
        if frame >= len(self):
            raise InputError(
                f"the footage has {plural(len(self), 'frame')}, but there are more masks: segment it again"
            )
        start, end = self._offsets[frame : frame + 2]
        encoded = np.frombuffer(os.pread(self._file.fileno(), end - start, start), np.uint8)
        image = np.asarray(cv2.imdecode(encoded, cv2.IMREAD_COLOR_RGB))
        return resize_linear(image, size) if size else image
