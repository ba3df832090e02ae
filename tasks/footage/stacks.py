"""Inspects individually named image files: one may contain a whole clip, or be a single frame of a clip."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any, BinaryIO, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.decoding.session import DecodeSession
from tasks.footage.files import base_name, check_size, extension, natural_key, open_footage

_STACK_EXTENSIONS = frozenset({".avif", ".webp", ".png", ".tif", ".tiff"})
_MIN_FRAMES = 3  # consecutively numbered files that may be frames of one video
_MAX_FRAME_DIFFERENCE = 16.0  # mean absolute difference of adjacent frames, of 255; separate photographs differ more
_SMALL_SIDE = 32

File = tuple[str, str | None]
"""A URI, and the folder that its links must stay in."""


class Thumbnail(NamedTuple):
    """A small copy of an image, uint8 [h, w, 3], and the height and width of the image itself."""

    image: NDArray[np.uint8]
    size: tuple[int, ...]


def find_stacks(files: Iterable[File]) -> set[str]:
    """Return the URIs of multi-frame image files: animations and TIFF stacks."""
    with ImageInspector() as inspector:
        return {
            uri for uri, within in files if extension(uri) in _STACK_EXTENSIONS and inspector.count(uri, within) > 1
        }


def folder_of_frames(files: Sequence[File]) -> str | None:
    """Return the folder of image files that look like consecutive frames of one video, if they do.

    Their names must be numbered consecutively, and the first two images must be similar.
    """
    files = sorted(files, key=lambda file: natural_key(file[0]))
    if len(files) < _MIN_FRAMES or not all(_follows(a, b) for (a, _), (b, _) in pairwise(files)):
        return None
    with ImageInspector() as inspector:
        first, second = (inspector.thumbnail(*file) for file in files[:2])
    if first is None or second is None or first.size != second.size:
        return None
    difference = np.abs(first.image.astype(int) - second.image).mean()
    return _folder(files[0][0]) if difference < _MAX_FRAME_DIFFERENCE else None


def _folder(uri: str) -> str:
    return uri.rpartition("/")[0]


def _follows(first: str, second: str) -> bool:
    """Return whether two URIs are equal but for their last number, which is one higher in the second."""
    parts = [re.fullmatch(r"(.*?)(\d+)(\D*)", base_name(uri)) for uri in (first, second)]
    if parts[0] is None or parts[1] is None or _folder(first) != _folder(second):
        return False
    head, number, tail = parts[0].groups()
    other_head, other_number, other_tail = parts[1].groups()
    return (head, tail) == (other_head, other_tail) and int(other_number) == int(number) + 1


class ImageInspector:
    """Queries a sandboxed decoder about images. Errors are ignored here and reported when the file is decoded."""

    def __init__(self) -> None:
        self._limits: DecodeLimits = Settings().decode
        self._session: DecodeSession | None = None

    def __enter__(self) -> ImageInspector:
        return self

    def __exit__(self, *exception: object) -> None:
        if self._session is not None:
            self._session.__exit__()
        self._session = None

    def count(self, uri: str, within: str | None) -> int:
        """Return the number of frames in a file."""
        try:
            with open_footage(uri, within) as stream:
                return int(self._ask({"want": "count"}, uri, stream)["count"])
        except Exception:  # file systems raise errors of their own
            self.__exit__()
            return 1

    def seconds(self, want: Literal["time", "interval"], uri: str, within: str | None) -> float | None:
        """Return when a photo was taken, or the time between the frames of a stack; None if the file does not say."""
        with open_footage(uri, within) as stream:
            try:
                return float(self._ask({"want": want}, uri, stream)["seconds"])
            except Exception:
                self.__exit__()
                return None

    def thumbnail(self, uri: str, within: str | None, max_side_px: int = _SMALL_SIDE) -> Thumbnail | None:
        """Return a thumbnail of an image; None if it cannot be decoded."""
        request = {"want": "picture", "max_side": max_side_px, "levels": None}
        try:
            with open_footage(uri, within) as stream:
                check_size(stream, uri, self._limits, is_image=True)
                message = self._ask(request, uri, stream)
                assert self._session is not None, "_ask starts it"
                return Thumbnail(self._session.picture(message), tuple(message["size"]))
        except Exception:
            self.__exit__()
            return None

    def _ask(self, request: dict[str, Any], uri: str, stream: BinaryIO) -> dict[str, Any]:
        check_size(stream, uri, self._limits)
        self._session = self._session or DecodeSession({"do": "images", "name": base_name(uri)}, self._limits)
        try:
            num_bytes = stream.seek(0, io.SEEK_END)
        except (OSError, ValueError):  # a web server without range requests
            stream = io.BytesIO(stream.read(self._limits.max_image_bytes))
            num_bytes = stream.seek(0, io.SEEK_END)
        return self._session.ask({**request, "name": base_name(uri)}, stream, num_bytes)
