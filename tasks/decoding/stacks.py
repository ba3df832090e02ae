"""Reads multi-frame image files as clips: animated WebP, GIF, PNG and AVIF, and TIFF stacks."""

from __future__ import annotations

import io
import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from PIL import ExifTags, Image

from model.masks.resize import downscale
from tasks.base.errors import FootageError
from tasks.decoding.channel import Levels, VideoInfo, common_levels
from tasks.decoding.images import STACK_FORMATS, explained, levels_of, pictures_in, to_rgb
from tasks.decoding.resampling import Span, is_within, resample
from tasks.decoding.video import Source

_MAGIC = (b"GIF8", b"\x89PNG", b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")
_SECONDS = {"us": 1e-6, "µs": 1e-6, "ms": 1e-3, "msec": 1e-3, "min": 60.0, "h": 3600.0, "hr": 3600.0, "d": 86400.0}
_SECONDS |= dict.fromkeys(("s", "sec", "second", "seconds"), 1.0)


def is_stack(head: bytes) -> bool:
    """Return whether a file that begins with ``head`` has an image format that can hold several frames."""
    is_webp = head.startswith(b"RIFF") and head[8:12] == b"WEBP"
    return is_webp or head[4:12] in (b"ftypavis", b"ftypavif") or head.startswith(_MAGIC)


class StackReader:
    """An open multi-frame image file. Has the interface of ``VideoReader``."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._rate = source.stated_rate or source.limits.image_frame_rate
        num_bytes = source.file.seek(0, io.SEEK_END)
        source.file.seek(0)
        # Pillow rereads a compressed TIFF for every page unless it is in memory
        file = io.BytesIO(source.file.read()) if num_bytes <= source.limits.max_image_bytes else source.file
        with explained(source.name, source.limits):
            self._picture = Image.open(file, formats=STACK_FORMATS)
        self._width, self._height = self._picture.size
        source.limits.check_frame_size(self._width, self._height, source.name)
        if (count := stack_layout(self._picture).num_planes) > 1:
            raise FootageError(
                "not_video",
                f"{source.name} has {count} channels or slices for each moment; expected one page per frame: save one "
                "channel, an RGB composite or a Z projection (in Fiji: Image > Color, and Image > Stacks)",
            )

    def frames(
        self, fps: float | None, spans: Sequence[Span], thumbnail_side: int | None
    ) -> Iterator[tuple[float, NDArray[np.uint8], bool]]:
        """Yield (seconds since the first frame, RGB uint8 [H, W, 3], whether it is damaged), as ``VideoReader``."""
        with explained(self._source.name, self._source.limits):
            shown = self._shown(common_levels(levels_of(picture) for _, picture in self._timed()))
            for seconds, image in shown if fps is None else resample(shown, fps):
                if not spans or is_within(seconds, spans):
                    yield seconds, downscale(image, thumbnail_side), False

    def header_with_first_frame(self) -> VideoInfo:
        """Return size, length and rate."""
        with explained(self._source.name, self._source.limits):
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

    def _shown(self, levels: Levels | None) -> Iterator[tuple[float, NDArray[np.uint8]]]:
        for number, (seconds, picture) in enumerate(self._timed(), start=1):
            self._source.count_frame(number, seconds)
            yield seconds, to_rgb(picture, levels, self._source.board)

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
        return 0.0 if self._source.stated_rate else float(picture.info.get("duration", 0)) / 1000


class StackLayout(NamedTuple):
    """What the pages of a microscope's TIFF file stand for: ``num_planes`` channels or slices show each moment."""

    num_planes: int = 1
    interval_seconds: float | None = None


def stack_layout(picture: Image.Image) -> StackLayout:
    """Return what ImageJ, OME or tifffile wrote into the description of a TIFF file's first page."""
    text = str(getattr(picture, "tag_v2", {}).get(ExifTags.Base.ImageDescription, ""))
    num_samples = len(picture.getbands())
    with suppress(ValueError, KeyError, TypeError):
        if text.startswith("ImageJ="):
            return _imagej_layout(dict(re.findall(r"(\w+)=(.*)", text)))
        if pixels := re.search(r"<(?:\w+:)?Pixels\s[^>]*", text):
            return _ome_layout(dict(re.findall(r"(\w+)=[\"']([^\"']*)", pixels[0])), num_samples)
        axes = [length for length in json.loads(text)["shape"] if length > 1]
        return StackLayout(math.prod(axes[1 : -2 if num_samples == 1 else -3]))
    return StackLayout()


def _imagej_layout(fields: Mapping[str, str]) -> StackLayout:
    channels, slices, frames = (int(fields.get(name, 1)) for name in ("channels", "slices", "frames"))
    return _layout(channels, slices, frames, fields.get("finterval"), fields.get("tunit", "s"))


def _ome_layout(fields: Mapping[str, str], num_samples: int) -> StackLayout:
    channels, slices, frames = (int(fields.get(name, 1)) for name in ("SizeC", "SizeZ", "SizeT"))
    unit = fields.get("TimeIncrementUnit", "s")
    return _layout(max(1, channels // num_samples), slices, frames, fields.get("TimeIncrement"), unit)


def _layout(channels: int, slices: int, frames: int, interval: str | None, unit: str) -> StackLayout:
    """The slices of a stack without frames are its frames, because ImageJ calls the pages of any plain stack so."""
    seconds = float(interval or 0) * _SECONDS.get(unit.strip().lower(), 0)
    return StackLayout(channels * (slices if frames > 1 else 1), seconds if 0 < seconds < math.inf else None)
