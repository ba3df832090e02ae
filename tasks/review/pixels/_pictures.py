"""The frames of a clip in any order, which a video does not give: as JPEG in a file that ends with the process."""

from __future__ import annotations

import os
import tempfile
import weakref

import cv2
import numpy as np

from tasks.errors import InputError
from tasks.visualisation.pictures import Picture, jpeg_bytes

_QUALITY = 92


class Pictures:
    """One thread appends, any number read."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_review_")  # noqa: SIM115
        weakref.finalize(self, self._file.close)
        self._ends = [0]

    def __len__(self) -> int:
        return len(self._ends) - 1

    def append(self, picture: Picture) -> None:
        """Keep the next frame."""
        self._file.write(jpeg_bytes(picture, quality=_QUALITY))
        self._file.flush()
        self._ends.append(self._file.tell())

    def read(self, frame: int, size: tuple[int, int] | None = None) -> Picture:
        """Return a frame with so many rows and columns; None: as it was kept."""
        if frame >= len(self):
            raise InputError(f"the footage has {len(self)} frames, but there are more masks: segment it again")
        begin, end = self._ends[frame : frame + 2]
        code = np.frombuffer(os.pread(self._file.fileno(), end - begin, begin), np.uint8)
        picture = np.asarray(cv2.imdecode(code, cv2.IMREAD_COLOR_RGB))
        return sized(picture, size) if size else picture


def sized(picture: Picture, size: tuple[int, int]) -> Picture:
    """Return a picture with so many rows and columns."""
    return picture if picture.shape[:2] == size else cv2.resize(picture, size[::-1])
