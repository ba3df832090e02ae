"""The job ``feed`` of the sandboxed process: sampled frames and all packets of a file, a stream, a device or a pipe.

The caller requests one frame at a time. A file and a pipe wait for that request. A camera does not: a frame without a
request is dropped, and if decoding itself falls behind, packets are skipped up to the next I-frame. Both are counted.
"""

from __future__ import annotations

import errno
import os
import queue
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Any

import av
import numpy as np
from av.video.reformatter import VideoReformatter
from numpy.typing import NDArray

from model.masks.resize import scaled_size
from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import LIVE_PROTOCOLS, Link, Packet, PacketFormat, pack
from tasks.decoding.colours import RgbConverter, assumed_colours
from tasks.decoding.confinement import install
from tasks.decoding.demuxer import Demuxer, video_stream
from tasks.decoding.remux import COPIED_CODECS, TICKS, PacketCopier, PacketEncoder
from tasks.decoding.resampling import ClockOffset, Sampler, Timeline
from tasks.decoding.tls import untrusted
from tasks.decoding.video import apply_display_matrix, display_matrix

_PIPE_DEMUXERS = "mpegts,matroska,flv,nut,mov,h264,hevc,mjpeg,mpjpeg,yuv4mpegpipe"
_MAX_DELAY_SECONDS = 1.0  # that a live packet may wait for the decoder
_FIRST_REQUEST_SECONDS = 0.5  # the caller can request a frame only after it has read that the source is open
_MAX_FRAMELESS_SECONDS = 30  # of live packets without one intact frame; cameras send an I-frame every few seconds
_MAX_QUEUED_PACKETS = 256
_MAX_UNSENT_BYTES = 64 << 20
_JPEG_START = b"\xff\xd8\xff"
_UNSPECIFIED = 2  # colour matrix, ITU-T H.273


def serve_feed(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    """Send frames until the source ends. Raises FootageError, as ``forbidden`` for a wrong login or certificate."""
    try:
        if "live" in job:
            _serve_live(job, limits, link)
        else:
            _serve_file(job, limits, link)
    except MemoryError:
        raise
    except (av.HTTPUnauthorizedError, av.HTTPForbiddenError) as error:
        raise FootageError("forbidden", "the camera refused the user name or password") from error
    except (av.FFmpegError, OSError) as error:  # the error's own text quotes the URL
        raise FootageError("unavailable" if "live" in job else "corrupt", str(error.strerror)) from error


def _serve_file(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    demuxer = Demuxer(link.open(job), job["name"])
    stream = video_stream(demuxer.container, job["name"], job["stream"])
    rate = demuxer.frame_rate(stream) or limits.assumed_frame_rate
    created = demuxer.container.metadata.get("creation_time", "")[:40]
    duration = demuxer.declared_seconds(stream)
    link.channel.send({"opened": True, "duration": duration, "created": created})
    timeline = Timeline(1 / rate, duration if duration and duration <= limits.max_duration_seconds else 0.0)
    sender = _Sender(job, limits, link, stream, timeline)
    has_timestamps = demuxer.has_timestamps(stream)
    for packet in demuxer.packets(stream, 1 / rate):
        if packet.size:
            sender.add(packet, sender.timeline.place(_timestamp(packet) if has_timestamps else None))
    sender.finish()


def _serve_live(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    container = _connect(job, link)
    install(allows_ioctl=job["live"] == "device")
    stream = video_stream(container, job["name"])
    is_pipe = job["live"] == "pipe"
    link.channel.send({"opened": True})
    sender = _Sender(job, limits, link, stream, Timeline(1 / limits.assumed_frame_rate))
    has_timestamps = not container.format.flags & av.format.Flags.no_timestamps.value
    clock = ClockOffset()
    previous = time.monotonic()
    arrivals = _arrivals(container, stream)
    if job["live"] == "url" and container.format.name == "mjpeg":
        arrivals = _require_motion(arrivals)
    for packet, arrival in arrivals:
        timestamp = _timestamp(packet) if has_timestamps else None if is_pipe else arrival
        seconds = sender.timeline.place(timestamp, None if is_pipe else arrival - previous)
        if not is_pipe:
            sender.clock_offset = clock.update(seconds, arrival)
        elif sender.clock_offset is None:  # a pipe may hurry or pause, so only its start is tied to the clock
            sender.clock_offset = arrival - seconds
        previous = arrival
        sender.add(packet, seconds, is_late=not is_pipe and time.monotonic() - arrival > _MAX_DELAY_SECONDS)
    sender.finish()


def _connect(job: dict[str, Any], link: Link) -> Any:
    """Open a live source. Probing would decode frames before the sandbox is closed, so it gets no codec."""
    options = {"codec_whitelist": "none", "analyzeduration": "1", "fpsprobesize": "0"}
    if job["live"] == "device":
        return av.open(job["address"], format="v4l2", container_options=options | {"protocol_whitelist": "none"})
    if job["live"] == "pipe":
        source = os.fdopen(link.wait_for("pipe")["fd"], "rb", 0)
        protocols = "none"
        demuxers = _PIPE_DEMUXERS
    else:
        source = job["address"]
        protocols, demuxers = LIVE_PROTOCOLS[job["address"].partition(":")[0]]
        options |= {"rtsp_transport": "tcp", "allowed_media_types": "video", **job["options"]}
        if source.startswith("rtmp") or "flv" in source:  # FLV declares no streams, and audio may come first
            options["analyzeduration"] = "500000"
    options |= {"protocol_whitelist": protocols, "format_whitelist": demuxers}
    try:
        return _open(source, options)
    except av.FFmpegError as error:
        is_unknown = isinstance(error, av.InvalidDataError | av.EOFError) or error.errno in (errno.EINVAL, errno.EIO)
        if not (is_unknown and job.get("address", "").startswith("http")):
            raise
    # Many ESP32 cameras send the multipart boundary after each frame. This demuxer looks only for the JPEG markers.
    return _open(source, options, "mjpeg")


def _open(source: Any, options: dict[str, str], demuxer: str | None = None) -> Any:
    """FFmpeg reports an untrusted certificate as an I/O error, and names the cause only in its log."""
    av.logging.set_level(av.logging.ERROR)
    try:
        with av.logging.Capture() as log:
            return av.open(source, format=demuxer, container_options=options, metadata_errors="replace")
    except av.FFmpegError as error:
        if causes := [text for _, part, text in log if part == "tls" and "certificate" in text.lower()]:
            raise untrusted(causes[0].strip()) from error
        raise
    finally:
        av.logging.set_level(None)


def _require_motion(arrivals: Iterator[tuple[Any, float]]) -> Iterator[tuple[Any, float]]:
    """Pass on the packets of the ``mjpeg`` demuxer, which accepts any data, if they are a series of images."""
    first: list[tuple[Any, float]] = []
    with suppress(OSError):  # FFmpeg reports the end of a response without a length as an error
        first.extend(islice(arrivals, 2))
    data = bytes(first[0][0]) if first else b""
    expected = "expected the URL of the camera's MJPEG, MPEG-TS, FLV or RTSP stream"
    if data.startswith(b"\x89PNG") or (len(first) == 1 and data.startswith(_JPEG_START)):
        raise FootageError("too_short", f"the URL returns a still image; {expected}")
    if not any(_JPEG_START in bytes(packet) for packet, _ in first):
        raise FootageError("unavailable", f"the URL returns no video, but perhaps a web page or a playlist; {expected}")
    return chain(first, arrivals)


def _timestamp(packet: Any) -> float | None:
    ticks = packet.dts if packet.pts is None else packet.pts
    return None if ticks is None else float(ticks * packet.time_base)


def _arrivals(container: Any, stream: Any) -> Iterator[tuple[Any, float]]:
    """Yield packets with their monotonic time of arrival. A thread reads them, so decoding does not delay that time."""
    waiting: queue.Queue[Any] = queue.Queue(_MAX_QUEUED_PACKETS)

    def read() -> None:
        try:
            for packet in container.demux(stream):
                if packet.size:
                    waiting.put((packet, time.monotonic()))
            waiting.put(None)
        except Exception as error:
            waiting.put(error)

    threading.Thread(target=read, daemon=True).start()
    while (item := waiting.get()) is not None:
        if isinstance(item, Exception):
            raise item
        yield item


class _Sender:
    """Decodes packets, and sends each sampled frame together with the packets since the previous one."""

    def __init__(self, job: dict[str, Any], limits: DecodeLimits, link: Link, stream: Any, timeline: Timeline) -> None:
        self.timeline = timeline
        self._sampler = Sampler(job["interval"])
        self.clock_offset: float | None = None
        """From the timeline to ``time.monotonic``; None for a file."""
        self._link = link
        self._decoder = stream.codec_context
        self._scaler = _Scaler(job["max_side"])
        self._decoder.thread_count = limits.threads
        self._decoder.thread_type = "AUTO"
        self._decoder.options = {"max_pixels": str(limits.max_frame_pixels)}
        self._copier = PacketCopier(stream) if self._decoder.name in COPIED_CODECS else None
        self._encoder: PacketEncoder | None = None
        self._unsent: list[Packet] = []
        self._needs_keyframe = "live" in job
        self._can_wait = job.get("live") in (None, "pipe")
        self._is_skipping = False
        self._num_dropped = self._num_damaged = 0
        self._is_requested = False
        self._has_decoded = False
        self._frameless_seconds = 0
        self._last_message = time.monotonic()

    def add(self, packet: Any, seconds: float, *, is_late: bool = False) -> None:
        """Process a packet at its time on the timeline."""
        if is_late:
            self._needs_keyframe = self._is_skipping = True
        elif packet.is_keyframe and self._needs_keyframe:
            self._needs_keyframe = self._is_skipping = False
            self._decoder.flush_buffers()
        packet.pts = round(seconds * TICKS)
        packet.dts = None
        frames = [] if self._needs_keyframe else self._decode(packet)
        self._num_dropped += self._is_skipping and self._sampler.take(seconds)
        if self._copier:
            self._unsent += self._copier.copy(packet, seconds)
        for frame in frames:
            self._offer(frame)
        if time.monotonic() - self._last_message > 1.0:
            self._report_progress(seconds)

    def finish(self) -> None:
        """Send the frames that the decoder still holds, and the end."""
        for frame in self._decode(None):
            self._offer(frame)
        if not self._has_decoded:
            raise FootageError("corrupt", "it ended without an intact frame")
        self._link.send_bytes(pack(self._unsent))
        self._link.channel.send({"end": self.timeline.latest + self.timeline.frame_seconds})

    def _decode(self, packet: Any) -> list[Any]:
        is_sparse = self._sampler.interval > 2.2 * self.timeline.frame_seconds
        self._decoder.skip_frame = "NONREF" if is_sparse else "DEFAULT"
        try:
            frames = self._decoder.decode(packet)
        except MemoryError:
            raise
        except av.FFmpegError:
            self._num_damaged += self._has_decoded  # a recording may start between I-frames
            return []
        self._num_damaged += sum(frame.is_corrupt for frame in frames)
        return [frame for frame in frames if not frame.is_corrupt and frame.pts is not None]

    def _offer(self, frame: Any) -> None:
        seconds = frame.pts / TICKS
        min_wait = 0.0 if self._has_decoded else _FIRST_REQUEST_SECONDS
        self._has_decoded = True
        captured = None if self.clock_offset is None else self.clock_offset + seconds
        if not self._is_requested:
            timeout = None if self._can_wait or captured is None else max(min_wait, captured - time.monotonic())
            interval = self._link.next_request(timeout)
            self._is_requested = interval is not None
            self._sampler.interval = interval or self._sampler.interval
        if not self._sampler.take(seconds):
            return
        self._frameless_seconds = 0
        if not self._is_requested:
            self._num_dropped += 1
            return
        self._is_requested = False
        image = self._scaler.to_rgb(frame, self._decoder)
        if self._copier and not self._scaler.is_rotated:
            packet_format = PacketFormat(self._decoder.name, frame.width, frame.height)
        else:
            if self._encoder is None:
                self._copier = None
                self._encoder = PacketEncoder(*image.shape[:2])
                self._unsent = []
            packet_format = self._encoder.format
            self._unsent += self._encoder.encode(image, seconds)
        self._link.send_bytes(pack(self._unsent))
        facts = {"seconds": seconds, "captured": captured, "format": packet_format}
        self._link.send_picture(image, facts | {"dropped": self._num_dropped, "damaged": self._num_damaged})
        self._unsent = []
        self._num_dropped = 0
        self._num_damaged = 0
        self._last_message = time.monotonic()

    def _report_progress(self, seconds: float) -> None:
        """Called once per second in which packets arrive but no frame is sent."""
        self._frameless_seconds += 1
        if self.clock_offset is not None and self._frameless_seconds > _MAX_FRAMELESS_SECONDS:
            raise FootageError("corrupt", f"no intact frame for {_MAX_FRAMELESS_SECONDS} seconds")
        if sum(len(each.data) for each in self._unsent) > _MAX_UNSENT_BYTES:
            self._unsent = []
        self._link.channel.send({"alive": 0, "at": seconds})
        self._last_message = time.monotonic()


class _Scaler:
    """Converts frames to upright RGB. They are downscaled first, which costs a fraction of converting them whole."""

    def __init__(self, max_side: int) -> None:
        self._max_side = max_side
        self._reformatter = VideoReformatter()
        self._converter = RgbConverter()
        self._matrix: tuple[int, ...] | None = None

    @property
    def is_rotated(self) -> bool:
        """Whether players rotate or mirror the frames."""
        return bool(self._matrix and not (self._matrix[0] > 0 and self._matrix[4] > 0))

    def to_rgb(self, frame: Any, codec: Any) -> NDArray[np.uint8]:
        """Return uint8 [H, W, 3]."""
        if self._matrix is None:
            self._matrix = display_matrix(frame)
        if frame.colorspace == _UNSPECIFIED:  # by the original size
            frame.colorspace = assumed_colours(frame.width, frame.height)
        height, width = scaled_size(frame.height, frame.width, self._max_side)
        small = self._reformatter.reformat(frame, width, height, interpolation="AREA", threads=1)
        image = self._converter.convert(small, codec.color_trc, codec.color_primaries)
        return apply_display_matrix(image, self._matrix) if self.is_rotated else image
