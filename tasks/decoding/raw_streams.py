"""Recorders' files without an index: H.264 and H.265 byte streams (Annex B), concatenated JPEGs, and Dahua's DAV.

They have no frame count, and may begin and end in the middle of a frame. Only DAV has timestamps.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath
from typing import Any, BinaryIO

from tasks.base.errors import FootageError

RAW_EXTENSIONS = frozenset({
    ".264", ".265", ".avc", ".dav", ".h264", ".h265", ".hevc", ".mjpeg", ".mjpg",
})  # fmt: skip

_ENTRY_POINTS = {
    "dhav": re.compile(rb"DHAV\xfd"),  # the header of an I-frame
    "h264": re.compile(rb"\0\0\x01[\x27\x47\x67][\x2c\x42\x4d\x53\x56\x58\x64\x6e\x76\x7a\x80\xf4]"),  # SPS, profile
    "hevc": re.compile(rb"\0\0\x01\x40\x01..\xff\xff", re.DOTALL),  # VPS, with its 16 reserved bits
    "mjpeg": re.compile(rb"\xff\xd8\xff[\xc0\xc4\xdb\xdd\xe0-\xef\xfe]"),  # start of image, and the next marker
}
"""The bytes at which decoding can start, by FFmpeg's demuxer."""

RAW_DEMUXERS = frozenset(_ENTRY_POINTS)

_BEGINNINGS = {
    re.compile(rb"DHAV|DAHUA"): ("dhav",),
    re.compile(rb"\0{2,}\x01[\0-\x7f]"): ("h264", "hevc"),  # MPEG-1, -2 and -4 have the highest bit set
    re.compile(rb"\xff\xd8\xff|\s*--[ -~]*\r?\n[\w-]+:|HTTP/1\.[01] 200 "): ("mjpeg",),  # or a multipart response
}
_SEARCH_BYTES = (1 << 16, 32 << 20)  # the second holds 30 s between two I-frames at 8 Mbit/s
_SAMPLE_BYTES = 8 << 20  # parsed to estimate the frame count
_START_OF_SCAN = b"\xff\xda"
_END_OF_IMAGE = b"\xff\xd9"
_MULTI_PICTURE = re.compile(rb"\xff\xe2..MPF\0", re.DOTALL)  # CIPA DC-007: a photograph with further images

_DAV_COUNTER_OFFSET = 20
_DAV_COUNTER_PERIOD_MS = 1 << 16
_DAV_CLOCK_ERROR_MS = 2000  # the wall clock has whole seconds
_DAV_LONGEST_PAUSE_MS = 3_500_000  # below the hour by which daylight saving time moves the wall clock


def find_entry_point(file: BinaryIO, head: bytes, name: str) -> tuple[str, int] | None:
    """Return FFmpeg's demuxer and the offset of the first decodable frame; None if ``file`` is not a raw stream.

    A file that begins in the middle of a frame is searched only if its name has one of ``RAW_EXTENSIONS``.
    """
    demuxers: Iterable[str] = next((names for begin, names in _BEGINNINGS.items() if begin.match(head)), ())
    if not demuxers and PurePosixPath(name).suffix.lower() in RAW_EXTENSIONS:
        demuxers = _ENTRY_POINTS
    for num_bytes in _SEARCH_BYTES if demuxers else ():
        file.seek(0)
        data = file.read(num_bytes)
        for demuxer in demuxers:  # DAV comes first, because it contains the others
            for found in _ENTRY_POINTS[demuxer].finditer(data):
                if demuxer != "mjpeg" or _has_second_segment(data, found.start()):
                    return demuxer, found.start()
    return None


def _has_second_segment(data: bytes, start: int) -> bool:
    """Return whether the first segment of a JPEG leads to another marker. Its first four bytes also occur by chance."""
    following = start + 4 + int.from_bytes(data[start + 4 : start + 6], "big")
    return data[following : following + 2] >= b"\xff\xc0"


def require_motion_jpeg(packets: Iterator[Any], name: str) -> None:
    """Raise FootageError for a photograph: a single JPEG, or one that lists further images (MPO, gain maps)."""
    first = next(packets, None)
    second = next(packets, None)
    if first is None or second is None or not second.size or _MULTI_PICTURE.search(bytes(first)):
        raise FootageError("not_video", f"{name} is a still JPEG image; expected a video. Give it the extension .jpg")


def ends_inside_jpeg(file: BinaryIO) -> bool:
    """Return whether the last JPEG of a stream lacks its end marker. Moves the file position."""
    file.seek(max(0, file.seek(0, 2) - _SEARCH_BYTES[0]))
    tail = file.read()
    return tail.rfind(_END_OF_IMAGE) <= tail.rfind(_START_OF_SCAN)


def count_frames(packets: Iterable[Any], start: int, num_bytes: int) -> int:
    """Return the number of frames of a file of ``num_bytes`` whose first frame is at the offset ``start``.

    The count is exact up to ``_SAMPLE_BYTES``, and extrapolated from the bit rate beyond, so that a file on an object
    store is not downloaded once more.
    """
    count = 0
    for packet in packets:
        if packet.size and (parsed := (packet.pos or 0) - start) > _SAMPLE_BYTES:
            return round(count * (num_bytes - start) / parsed)
        count += bool(packet.size)
    return count


class DavClock:
    """Times the packets of one stream of a DAV file, in milliseconds since the first video frame.

    A frame header has the wall-clock time in whole seconds and a 16-bit millisecond counter. FFmpeg restarts at every
    second of the wall clock, so its timestamps jump by up to a second, and by hours or years when the clock is set.
    Here the counter measures each step, and the wall clock only tells how often the counter has wrapped.

    Args:
        file: The open file. Its position is restored after each use.
        first: The first video packet.
        interval_ms: The step if the two clocks contradict each other.
    """

    def __init__(self, file: BinaryIO, first: Any, interval_ms: int) -> None:
        self._file = file
        self._interval_ms = interval_ms
        self._wall_ms = first.pts
        self._counter_ms = self._counter_of(first)

    def retimed(self, packets: Iterable[Any]) -> Iterator[Any]:
        """Yield the packets with new timestamps, or with none where the time is unknown."""
        now_ms: int | None = None
        for packet in packets:
            if packet.size and packet.pts is not None:
                wall_ms = packet.pts
                counter_ms = self._counter_of(packet)
                step = dav_step_ms(wall_ms - self._wall_ms, counter_ms - self._counter_ms)
                step = (step or 0) if now_ms is None else step  # a stream may start with the first video frame
                self._wall_ms = wall_ms
                self._counter_ms = counter_ms
                now_ms = (now_ms or 0) + (self._interval_ms if step is None else step)
                packet.pts = packet.dts = None if step is None else now_ms
            yield packet

    def _counter_of(self, packet: Any) -> int:
        position = self._file.tell()
        self._file.seek(packet.pos + _DAV_COUNTER_OFFSET)
        counter = int.from_bytes(self._file.read(2), "little")
        self._file.seek(position)
        return counter


def dav_step_ms(wall_step_ms: int, counter_step_ms: int) -> int | None:
    """Return the time between two DAV frames; None if the counter stands still or the wall clock was set."""
    wraps = round((wall_step_ms - counter_step_ms) / _DAV_COUNTER_PERIOD_MS)
    step = counter_step_ms + wraps * _DAV_COUNTER_PERIOD_MS
    agree = abs(step - wall_step_ms) <= _DAV_CLOCK_ERROR_MS
    return step if step and agree and -_DAV_CLOCK_ERROR_MS < step < _DAV_LONGEST_PAUSE_MS else None
