"""Opens a video file with the one FFmpeg demuxer that its bytes select, and reads its packets and its timing."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, BinaryIO

import av

from tasks.decoding.containers import identify, is_cut_off
from tasks.decoding.raw_streams import (
    RAW_DEMUXERS,
    DavClock,
    ends_inside_jpeg,
    estimate_frame_count,
    require_motion_jpeg,
)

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
        self._format, self._start = identify(file, name)
        self.is_raw = self._format in RAW_DEMUXERS
        self.is_cut_off = ends_inside_jpeg(file) if self._format == "mjpeg" else is_cut_off(file, self._format)
        self._num_bytes = file.seek(0, 2)
        if self._format == "mjpeg":
            with self._open() as container:
                require_motion_jpeg(container.demux(), name)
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
        yield from DavClock(self._file, first, round(1000 * interval_seconds)).retimed(own)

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
            return estimate_frame_count(self.container.demux(stream), self._start, self._num_bytes) or None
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
