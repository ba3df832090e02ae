"""Asks a sandboxed decoder about image files: their pixels, masks, value ranges, page counts and times."""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, BinaryIO, Literal, Self

import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.decoding.channel import Levels
from tasks.decoding.session import DecodeSession
from tasks.footage.files import base_name, can_seek, check_size, open_footage, reading


@dataclass(frozen=True, kw_only=True, eq=False)
class DecodedFile:
    """A decoded image file. ``size`` is (height, width) before downscaling; the other fields are as in ``Frame``."""

    image: NDArray[np.uint8]
    size: tuple[int, int]
    jpeg: bytes | None
    has_alpha: bool


class ImageDecoder:
    """One decoder process for many files, inside a ``with`` block. It starts at first use, and again after a failure.

    In all methods, ``within`` is the folder that links must stay in. Those that return a default for a file that cannot
    be decoded leave it to the decoding of the clip to report the reason; the others raise FootageError.

    Args:
        limits: By default those of the settings.
        name: Of the clip, for messages.
        keeps_alpha: Whether transparent images stay RGBA.
    """

    def __init__(self, limits: DecodeLimits | None = None, name: str = "images", *, keeps_alpha: bool = False) -> None:
        self._limits = limits or Settings().decode
        self._job = {"do": "images", "name": name, "keeps_alpha": keeps_alpha}
        self._session: DecodeSession | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        if self._session is not None:
            self._session.__exit__()
        self._session = None

    def image(
        self,
        uri: str,
        within: str | None,
        max_side: int | None,
        levels: Levels | None = None,
        *,
        is_alone: bool = False,
    ) -> DecodedFile:
        """Decode the first image of a file. With ``is_alone`` (only file of its folder), several are an error."""
        data = self._read(uri, within)
        request = {"want": "picture", "max_side": max_side, "levels": levels, "is_alone": is_alone}
        with self._asked(request, uri, io.BytesIO(data)) as (session, answer):
            image, size = _picture(session, answer, num_axes=3)
        jpeg = data if answer.get("is_plain_jpeg") and image.shape[:2] == size else None
        return DecodedFile(image=image, size=size, jpeg=jpeg, has_alpha=bool(answer.get("has_alpha")))

    def mask(
        self, uri: str, within: str | None, max_side: int | None, frame_size: tuple[int, int]
    ) -> NDArray[np.bool_]:
        """Decode the annotation of a frame of this height and width."""
        file = io.BytesIO(self._read(uri, within))
        with self._asked({"want": "mask", "max_side": max_side}, uri, file) as (session, answer):
            mask, size = _picture(session, answer, num_axes=2)
        if size != frame_size:
            got, wanted = (f"{width}x{height}" for height, width in (size, frame_size))
            raise FootageError("annotation_mismatch", f"{uri} is {got}; expected {wanted} like its frame")
        return mask.astype(np.bool_)

    def levels(self, uri: str, within: str | None) -> Levels | None:
        """Return the value range of an image; None if it has 8 bits."""
        with self._asked({"want": "levels"}, uri, io.BytesIO(self._read(uri, within))) as (_, answer):
            if answer.get("levels") is None:
                return None
            low, high = map(float, answer["levels"])
        return low, high

    def thumbnail(self, uri: str, within: str | None, max_side: int) -> DecodedFile | None:
        """Return a small copy of an image; None if it cannot be decoded."""
        with suppress(Exception):
            return self.image(uri, within, max_side)
        return None

    def count(self, uri: str, within: str | None) -> int:
        """Return the number of frames in a file; 1 if it cannot be decoded."""
        with suppress(Exception), open_footage(uri, within) as stream:  # file systems raise errors of their own
            return int(self._about_header("count", uri, stream)["count"])
        return 1

    def seconds(self, want: Literal["time", "interval"], uri: str, within: str | None) -> float | None:
        """Return when a photo was taken, or the time between the frames of a stack; None if the file does not say."""
        with open_footage(uri, within) as stream, suppress(Exception):
            return float(self._about_header(want, uri, stream)["seconds"])
        return None

    def _about_header(self, want: str, uri: str, stream: BinaryIO) -> dict[str, Any]:
        """Ask a question for which the decoder reads only parts of a file, which may be as large as a video."""
        check_size(stream, uri, self._limits)
        if not can_seek(stream):  # a web server without range requests
            stream = io.BytesIO(stream.read(self._limits.max_image_bytes))
        with self._asked({"want": want}, uri, stream) as (_, answer):
            return answer

    @contextmanager
    def _asked(
        self, request: dict[str, Any], uri: str, file: BinaryIO
    ) -> Iterator[tuple[DecodeSession, dict[str, Any]]]:
        """Yield the session and its answer, which the block validates. A failure ends the process."""
        session = self._session = self._session or DecodeSession(self._job, self._limits)
        try:
            with session.validating():
                yield session, session.ask({**request, "name": base_name(uri)}, file)
        except Exception:
            self.__exit__()
            raise

    def _read(self, uri: str, within: str | None) -> bytes:
        """Read a whole file, but never more than the limit."""
        with open_footage(uri, within) as stream, reading(uri):
            check_size(stream, base_name(uri), self._limits, is_image=True)
            data = stream.read(self._limits.max_image_bytes + 1)
        self._limits.check_bytes(len(data), base_name(uri), is_image=True)
        return data


def _picture(
    session: DecodeSession, answer: dict[str, Any], num_axes: int
) -> tuple[NDArray[np.uint8], tuple[int, int]]:
    """Return the array of an answer, and its size before downscaling."""
    picture = session.picture(answer)
    if picture.ndim != num_axes:
        raise ValueError(f"a picture of shape {picture.shape}")
    height, width = answer["size"]
    return picture, (int(height), int(width))
