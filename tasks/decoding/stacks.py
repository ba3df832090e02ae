"""Reads multi-frame image files as clips: animated WebP, GIF, PNG and AVIF, and TIFF stacks."""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from model.masks.resize import downscale
from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import VideoInfo
from tasks.decoding.checkerboard import Checkerboard
from tasks.decoding.images import STACK_FORMATS, Levels, common_levels, explained, levels_of, pictures_in, to_rgb
from tasks.decoding.metadata import stack_layout
from tasks.decoding.resampling import Span, image_frame_rate, is_within, resample

_MAGIC = (b"GIF8", b"\x89PNG", b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")


def is_stack(head: bytes) -> bool:
    """Return whether a file that begins with ``head`` has an image format that can hold several frames."""
    is_webp = head.startswith(b"RIFF") and head[8:12] == b"WEBP"
    return is_webp or head[4:12] in (b"ftypavis", b"ftypavif") or head.startswith(_MAGIC)


class StackReader:
    """A multi-frame image file that is open inside a ``with`` block. Has the interface of ``VideoReader``."""

    def __init__(
        self,
        file: BinaryIO,
        name: str,
        limits: DecodeLimits,
        board: Checkerboard | None = None,
        *,
        stated_rate: float | None = None,
    ) -> None:
        self._stated_rate = stated_rate
        self._name = name
        self._board = board or Checkerboard()
        self._rate = stated_rate or image_frame_rate(limits)
        self._limits = limits
        num_bytes = file.seek(0, io.SEEK_END)
        file.seek(0)
        # Pillow rereads a compressed TIFF for every page unless it is in memory
        self._file = io.BytesIO(file.read()) if num_bytes <= limits.max_image_bytes else file

    def __enter__(self) -> StackReader:
        with explained(self._name, self._limits):
            self._picture = Image.open(self._file, formats=STACK_FORMATS)
            self._width, self._height = self._picture.size
            self._limits.check_frame_size(self._width, self._height, self._name)
        if (count := stack_layout(self._picture).num_planes) > 1:
            raise FootageError(
                "not_video",
                f"{self._name} has {count} channels or slices for each moment; expected one page per frame: save one "
                "channel, an RGB composite or a Z projection (in Fiji: Image > Color, and Image > Stacks)",
            )
        return self

    def __exit__(self, *exception: object) -> None:
        self._picture.close()

    def frames(
        self,
        fps: float | None,
        *,
        on_decoded: Callable[[int, float], None] | None = None,
        spans: Sequence[Span] = (),
        thumbnail_side: int | None = None,
    ) -> Iterator[tuple[float, NDArray[np.uint8], bool]]:
        """Yield (seconds since the first frame, RGB uint8 [H, W, 3], whether it is damaged), as ``VideoReader``."""
        with explained(self._name, self._limits):
            levels = self._common_levels()
            shown = self._shown(levels, on_decoded)
            for seconds, image in shown if fps is None else resample(shown, fps):
                if not spans or is_within(seconds, spans):
                    yield seconds, downscale(image, thumbnail_side), False

    def header_with_first_frame(self) -> VideoInfo:
        """Return size, length and rate."""
        with explained(self._name, self._limits):
            timed = [(seconds, bool(self._duration(picture))) for seconds, picture in self._timed()]
        times, have_durations = zip(*timed, strict=True)
        rate = (len(times) - 1) / times[-1] if any(have_durations[:-1]) else self._rate
        return VideoInfo(
            width=self._width,
            height=self._height,
            num_frames=len(times),
            frame_rate=rate,
            duration_seconds=times[-1] + 1 / rate,
            is_rate_assumed=len(times) > 1 and not any(have_durations),
        )

    def _shown(
        self, levels: Levels | None, on_decoded: Callable[[int, float], None] | None
    ) -> Iterator[tuple[float, NDArray[np.uint8]]]:
        for number, (seconds, picture) in enumerate(self._timed(), start=1):
            self._limits.check_length(number, seconds, self._name)
            if on_decoded is not None:
                on_decoded(number, seconds)
            yield seconds, to_rgb(picture, levels, self._board)

    def _common_levels(self) -> Levels | None:
        """Return the value range over all frames of high-bit-depth greyscale files; None for others."""
        levels = None
        for _, picture in self._timed():
            own = levels_of(picture)
            if own is None:
                return None
            levels = common_levels(levels, own)
        return levels

    def _timed(self) -> Iterator[tuple[float, Image.Image]]:
        """Yield every frame with its time."""
        seconds = 0.0
        for picture in pictures_in(self._picture):
            if getattr(picture, "default_image", False) and picture.tell() == 0:  # APNG's still fallback image
                continue
            picture.load()
            yield seconds, picture
            seconds += self._duration(picture) or 1 / self._rate

    def _duration(self, picture: Image.Image) -> float:
        """Return the seconds for which a frame is shown; 0 if the file does not say, or is overruled."""
        return 0.0 if self._stated_rate else float(picture.info.get("duration", 0)) / 1000
