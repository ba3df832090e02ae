"""Opens a video file with the one FFmpeg demuxer that its bytes select, and reads its packets and its timing.

FFmpeg's own probing is unsafe: a text playlist named ``.mp4`` makes it open the URLs in the text (CVE-2016-1898). So
the magic bytes select the only demuxer it may use. FFmpeg also reads a truncated file as a shorter video; the size
declared in the container header reveals that. MPEG-TS, MPEG-PS and FLV declare none.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, BinaryIO

import av

from tasks.base.errors import FootageError
from tasks.decoding import raw_streams

HEAD_BYTES = 1200
"""Enough for three consecutive MPEG-TS packets, even if the recording starts in mid-packet or drops one."""

_MP4_FIRST_BOXES = frozenset({b"ftyp", b"moov", b"mdat", b"free", b"skip", b"wide", b"pnot"})
_MP4_NEEDED_BOXES = frozenset({b"ftyp", b"moov", b"mdat", b"moof"})
_MP4_INDICES = frozenset({b"moov", b"moof"})
_MAX_PARTS = 64
"""Top-level boxes or chunks to inspect. A fragmented MP4 has thousands, and FFmpeg detects its truncation itself."""

_EBML_ID = bytes.fromhex("1a45dfa3")
_SEGMENT_ID = bytes.fromhex("18538067")
_AVI_UNKNOWN_SIZES = (0, 0xFFFFFFFF)  # left by recorders that were interrupted before writing the size
_ASF_ID = bytes.fromhex("3026b2758e66cf11a6d900aa0062ce6c")
_ASF_PROPERTIES_ID = bytes.fromhex("a1dcab8c47a9cf118ee400c00c205365")
_ASF_HEADER_BYTES = 1 << 13  # enough to include the File Properties object
_BY_MAGIC = {
    _EBML_ID: "matroska",
    b"FLV\x01": "flv",
    _ASF_ID: "asf",
    b"\0\0\x01\xba": "mpeg",
    b"IMKH": "mpeg",  # Hikvision: a header of 40 bytes before MPEG-PS, in a file named .mp4
    b"OggS": "ogg",
    bytes.fromhex("060e2b34"): "mxf",
    bytes.fromhex("1f0700"): "dv",
}
_TRANSPORT_PACKETS = (188, 192)  # packet sizes in bytes: broadcast, and cameras (.mts, .m2ts)

_PLAUSIBLE_RATES = (0.01, 300.0)
"""Frames per second. Encoders of variable-rate video write their clock, such as 90000 Hz, in place of a rate."""

_LONGEST_PAUSE_SECONDS = 3500.0  # FFmpeg may report a clock that starts again as one that has wrapped after 26 hours


class Demuxer:
    """An open video file, which can be read once. Raises FootageError, and the errors of PyAV.

    Attributes:
        container: PyAV's container, which the caller closes.
        is_raw: Whether the file is one of those in ``raw_streams.py``.
        is_cut_off: Whether its end is known to be missing.
        may_jump: Whether its format allows the clock to start again, as MPEG transport and program streams do.
    """

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file = file
        self._format, self._start = _identify(file, name)
        self.is_raw = self._format in raw_streams.RAW_DEMUXERS
        self.is_cut_off = _is_cut_off(file, self._format)
        self._num_bytes = file.seek(0, 2)
        if self._format == "mjpeg":
            with self._open() as container:
                raw_streams.require_motion_jpeg(container.demux(), name)
        self.container = self._open()
        self.may_jump = bool(self.container.format.flags & av.format.Flags.ts_discont.value) and not self.is_raw

    def _open(self) -> Any:
        self._file.seek(0)
        options = {"protocol_whitelist": "none", "skip_initial_bytes": str(self._start)}
        return av.open(self._file, format=self._format, options=options, metadata_errors="replace")

    def packets(self, stream: Any, interval_seconds: float) -> Iterator[Any]:
        """Yield the packets of a stream. ``interval_seconds`` bridges a jump of a recorder's clock."""
        if self._format != "dhav":
            for other in self.container.streams:
                if stream.type == "audio" and other.index != stream.index:
                    other.discard = av.stream.Discard.all
            packets = self.container.demux(stream)
            yield from _without_jumps(packets, interval_seconds) if self.may_jump else packets
            return
        packets = self.container.demux()
        first = next(packets)  # an I-frame, because demuxing starts at one
        own = (packet for packet in chain([first], packets) if packet.stream_index == stream.index)
        yield from raw_streams.DavClock(self._file, first, round(1000 * interval_seconds)).retimed(own)

    def has_timestamps(self, stream: Any) -> bool:
        """Return whether the frames' timestamps are presentation times. Those of DAV are in decoding order."""
        return not self.is_raw or (self._format == "dhav" and not stream.codec_context.has_b_frames)

    def frame_rate(self, stream: Any) -> float | None:
        """Return the frame rate that the file declares. For a raw stream, FFmpeg reports 25 whatever it declares."""
        if not self.is_raw:
            return float(stream.average_rate) if stream.average_rate else None
        lowest, highest = _PLAUSIBLE_RATES
        rates = (stream.average_rate if self._format == "dhav" else None, stream.codec_context.framerate)
        return next((float(rate) for rate in rates if rate and lowest <= rate <= highest), None)

    def declared_seconds(self, stream: Any) -> float | None:
        """Return the duration in the header. That of DAV is a difference of wall-clock times, which is unreliable."""
        if self.is_raw:
            return None
        if stream.duration:
            return float(stream.duration * stream.time_base)
        return self.container.duration / av.time_base if self.container.duration else None

    def count_frames(self, stream: Any) -> int | None:
        """Return the frame count in the header, or an estimate for a raw stream, which consumes its packets."""
        if not self.is_raw:
            return stream.frames or None
        with suppress(av.FFmpegError):
            return raw_streams.count_frames(self.container.demux(stream), self._start, self._num_bytes) or None
        return None


def _without_jumps(packets: Iterable[Any], interval_seconds: float) -> Iterator[Any]:
    """Shift timestamps so that a packet follows its predecessor where the clock steps back, or ahead by an hour."""
    offset = 0
    last_dts = None
    interval = 0
    for packet in packets:
        if packet.dts is not None:
            step = 0 if last_dts is None else packet.dts + offset - last_dts
            if not -interval <= step <= _LONGEST_PAUSE_SECONDS / packet.time_base:
                offset += interval - step
            last_dts = packet.dts = packet.dts + offset
            interval = packet.duration or round(interval_seconds / packet.time_base)
        if packet.pts is not None:
            packet.pts += offset
        yield packet


def video_stream(container: Any, name: str, index: int | None = None) -> Any:
    """Return the video stream ``index``, or that which players show: the default one, else the largest.

    Cover art does not count, and a stream that FFmpeg can not decode comes last. Raises FootageError.
    """
    streams = [each for each in container.streams.video if not each.disposition & av.stream.Disposition.attached_pic]
    if not streams:
        kinds = {"cover art" if stream.type == "video" else stream.type for stream in container.streams}
        others = ", ".join(sorted(kinds)) or "no streams"
        raise FootageError("no_video_stream", f"{name} holds {others}; expected a video stream")
    selected = [stream for stream in streams if index in (None, stream.index)]
    if not selected:
        indices = ", ".join(str(stream.index) for stream in streams)
        raise FootageError("no_video_stream", f"{name} has no video stream {index}; expected one of {indices}")
    stream = max(selected, key=_playing_rank)  # the first of equals
    if stream.codec_context is None:
        raise FootageError("no_video_stream", f"{name} has a codec that ffmpeg does not know")
    return stream


def _playing_rank(stream: Any) -> tuple[bool, bool, int]:
    codec = stream.codec_context
    num_pixels = codec.width * codec.height if codec else 0
    return codec is not None, bool(stream.disposition & av.stream.Disposition.default), num_pixels


def _identify(file: BinaryIO, name: str) -> tuple[str, int]:
    """Return the name of FFmpeg's demuxer for a file, and the offset at which it starts. Moves the file position.

    Raises FootageError("not_video", ...) for an unknown or unsupported format.
    """
    file.seek(0)
    head = file.read(HEAD_BYTES)
    if demuxer := _sniff_container(head):
        return demuxer, 0
    if entry_point := raw_streams.find_entry_point(file, head, name):
        return entry_point
    got = "an empty file" if not head else f"a file that begins with {head[:8]!r}"
    raise FootageError(
        "not_video",
        f"{got}; expected mp4, mov, 3gp, mkv, webm, avi, wmv, flv, mpg, ts, mts, mxf, ogv, dv, dav, "
        "or raw MJPEG, H.264 or H.265 with an I-frame",
    )


def _sniff_container(head: bytes) -> str | None:
    """Return the demuxer for a file that begins with ``head``; None if that is no known container."""
    if head[4:8] in _MP4_FIRST_BOXES:
        return "mov"  # mp4, 3gp and m4v too
    if head.startswith(b"RIFF") and head[8:12] == b"AVI ":
        return "avi"
    for magic, demuxer in _BY_MAGIC.items():
        if head.startswith(magic):
            return demuxer
    return "mpegts" if any(_has_packets(head, size) for size in _TRANSPORT_PACKETS) else None


def _has_packets(head: bytes, size: int) -> bool:
    """Return whether ``head`` contains three consecutive non-empty MPEG-TS packets of ``size`` bytes."""
    for first in range(len(head) - 2 * size - 3):
        packets = [head[at : at + 4] for at in range(first, first + 3 * size, size)]
        if all(packet[0] == 0x47 and packet[3] & 0x30 for packet in packets):
            return True
    return False


def _is_cut_off(stream: BinaryIO, container: str) -> bool:
    """Return whether ``stream`` is shorter than its header declares. Moves the stream position.

    Raises FootageError("corrupt", ...) if more than half of the file is missing, or the index that MP4 needs.
    """
    if container == "mjpeg":
        return raw_streams.ends_inside_jpeg(stream)
    num_bytes = stream.seek(0, 2)
    declared = _DECLARED_BYTES[container](stream) if container in _DECLARED_BYTES else 0
    if 2 * num_bytes < declared:
        raise FootageError("corrupt", f"the file was cut off: it has {num_bytes} of at least {declared} bytes")
    if container == "mov" and not _has_index(stream):
        raise FootageError(
            "corrupt",
            "the recording was never finished: its index (moov) is missing, as after a power loss or an interrupted "
            "copy. Copy it again, or repair it with untrunc and an intact recording from the same camera",
        )
    return declared > num_bytes


def _mp4_boxes(stream: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Yield type and end of the first boxes (ISO/IEC 14496-12, 4.2: 32-bit size, type, 64-bit size when that is 1)."""
    start = 0
    for _ in range(_MAX_PARTS):
        header = _read_at(stream, start, 16)
        if len(header) < 8:
            return
        size, kind = struct.unpack(">I4s", header[:8])
        if size == 1 and len(header) == 16:
            (size,) = struct.unpack(">Q", header[8:])
        if size < 8:  # 0: up to the end of the file
            yield kind, start
            return
        start += size
        yield kind, start


def _has_index(stream: BinaryIO) -> bool:
    """Return whether an MP4 has a sample index. With more boxes than are inspected, assume that it has."""
    boxes = list(_mp4_boxes(stream))
    return len(boxes) == _MAX_PARTS or any(kind in _MP4_INDICES for kind, _ in boxes)


def _declared_by_mp4(stream: BinaryIO) -> int:
    """End of the last needed box."""
    return max((end for kind, end in _mp4_boxes(stream) if kind in _MP4_NEEDED_BOXES), default=0)


def _declared_by_avi(stream: BinaryIO) -> int:
    """End of the last RIFF chunk; files beyond 1 GiB have several (OpenDML)."""
    start = end = 0
    for _ in range(_MAX_PARTS):
        header = _read_at(stream, start, 8)
        if len(header) < 8 or not header.startswith(b"RIFF"):
            break
        (size,) = struct.unpack("<I", header[4:])
        if size in _AVI_UNKNOWN_SIZES:
            break
        end = start + 8 + size
        start = end + size % 2
    return end


def _declared_by_matroska(stream: BinaryIO) -> int:
    """End of the segment (RFC 8794): identifier, size in a variable number of bytes, all ones when unknown."""
    header_size, start = _ebml_size(stream, len(_EBML_ID))
    segment = start + (header_size or 0)
    if header_size is None or _read_at(stream, segment, 4) != _SEGMENT_ID:
        return 0
    size, start = _ebml_size(stream, segment + len(_SEGMENT_ID))
    return 0 if size is None else start + size


def _ebml_size(stream: BinaryIO, position: int) -> tuple[int | None, int]:
    """Return the size at ``position``, None when unknown, and where it ends."""
    data = _read_at(stream, position, 8)
    if not data or not data[0]:
        return None, position
    num_bytes = 9 - data[0].bit_length()
    mask = (1 << (7 * num_bytes)) - 1
    size = int.from_bytes(data[:num_bytes], "big") & mask
    return None if size == mask else size, position + num_bytes


def _declared_by_asf(stream: BinaryIO) -> int:
    """File size of the File Properties object (ASF specification, 3.2): identifier, its own size, an id, the size."""
    header = _read_at(stream, 0, _ASF_HEADER_BYTES)
    start = header.find(_ASF_PROPERTIES_ID)
    return 0 if start < 0 or len(header) < start + 48 else int.from_bytes(header[start + 40 : start + 48], "little")


def _read_at(stream: BinaryIO, position: int, num_bytes: int) -> bytes:
    stream.seek(position)
    return stream.read(num_bytes)


_DECLARED_BYTES: dict[str, Callable[[BinaryIO], int]] = {
    "mov": _declared_by_mp4,
    "avi": _declared_by_avi,
    "matroska": _declared_by_matroska,
    "asf": _declared_by_asf,
}
