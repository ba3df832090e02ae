"""The connection between the caller and the decoder process: short JSON messages, and arrays in shared memory.

The caller does not trust the decoder, so nothing is pickled and messages have a size limit. The caller also creates
and seals the shared memory, so the decoder cannot shrink it during a read. ``Link`` is the decoder's end, and
``session.py`` has the caller's.
"""

from __future__ import annotations

import contextlib
import fcntl
import io
import json
import mmap
import os
import select
import socket
import struct
import tempfile
import time
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, BinaryIO, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

# Linux's numbers, since a Python that was built against an old glibc, as uv's is, lacks their names.
_MFD_FLAGS = 1 | 2  # MFD_CLOEXEC, MFD_ALLOW_SEALING
_F_ADD_SEALS = 1033
_SEALS = 1 | 2 | 4  # F_SEAL_SEAL, F_SEAL_SHRINK, F_SEAL_GROW

_HEADER = struct.Struct(">I")
MAX_MESSAGE_BYTES = 1 << 16
"""Messages contain sizes, times, names and errors; a path has at most 4096 bytes (PATH_MAX)."""

_READ_AHEAD_BYTES = 1 << 18  # read from the file per request to the caller

MAX_AUDIO_TRACKS = 8
AUDIO_RATES = (44_100, 48_000)
"""Sample rates that are kept. Audio of any other rate is resampled to the last one."""
MAX_AUDIO_CHANNELS = 64
"""The limit of FFmpeg's resampler."""
SPEAKERS = ("FL", "FR", "FC", "LFE", "BL", "BR", "FLC", "FRC", "BC", "SL", "SR", "TC", "TFL", "TFC", "TFR", "TBL",
            "TBC", "TBR")  # fmt: skip
"""FFmpeg's names of the bits of a WAVE channel mask, the lowest first."""

LIVE_PROTOCOLS = {
    "rtsp": ("tcp", "rtsp"),
    "rtsps": ("tcp,tls", "rtsp"),
    "rtmp": ("rtmp,tcp", "flv"),
    "rtmps": ("rtmp,tcp", "flv"),  # always through the tunnel of tls.py
    "http": ("http,https,tcp,tls", "mpjpeg,mjpeg,mpegts,flv"),
    "https": ("https,tcp,tls", "mpjpeg,mjpeg,mpegts,flv"),
}
"""By URL scheme, the only FFmpeg protocols and demuxers that a live stream may use. None of them reads playlists."""

_PACKET_HEADER = struct.Struct(">d?I")


class ChannelError(Exception):
    """The other process has ended, or sent an invalid message."""


class Channel:
    """One end of a stream socket."""

    def __init__(self, end: socket.socket) -> None:
        self.socket = end

    def send(self, message: Mapping[str, Any], fd: int | None = None) -> None:
        """Send a message and, if given, a file descriptor. Raises ChannelError when the other process has ended."""
        body = json.dumps(message).encode()
        data = _HEADER.pack(len(body)) + body
        try:
            sent = 0 if fd is None else socket.send_fds(self.socket, [data], [fd])
            self.socket.sendall(data[sent:])
        except OSError as error:
            raise ChannelError(f"has ended: {error}") from error

    def receive(self, timeout: float | None = None, *, is_trusted: bool = False) -> tuple[dict[str, Any], int | None]:
        """Return the next message, and the file descriptor that came with it; the caller closes that.

        Raises TimeoutError if the message is incomplete after ``timeout`` seconds, and ChannelError if the other
        process has ended. A trusted message may have any size.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        fds: list[int] = []
        (num_bytes,) = _HEADER.unpack(self._read(_HEADER.size, deadline, fds))
        for surplus in fds[1:]:
            os.close(surplus)
        if num_bytes > MAX_MESSAGE_BYTES and not is_trusted:
            raise ChannelError(f"sent a message of {num_bytes} bytes; expected at most {MAX_MESSAGE_BYTES}")
        try:
            message = json.loads(self._read(num_bytes, deadline))
        except ValueError as error:
            raise ChannelError(f"sent invalid JSON: {error}") from error
        if not isinstance(message, dict):
            raise ChannelError(f"sent a {type(message).__name__}; expected an object")
        return message, fds[0] if fds else None

    def has_message(self, timeout: float | None = 0.0) -> bool:
        """Return whether a message arrives, or the other process ends, within ``timeout`` seconds."""
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(None if timeout is None else 1000 * timeout))

    def close(self) -> None:
        """Close this end, which the other process notices."""
        self.socket.close()

    def _read(self, num_bytes: int, deadline: float | None, fds: list[int] | None = None) -> bytes:
        """Read exactly ``num_bytes``, and append any file descriptors that arrive with them to ``fds``."""
        data = bytearray()
        while len(data) < num_bytes:
            if deadline is not None:
                if (left := deadline - time.monotonic()) <= 0:
                    raise TimeoutError
                self.socket.settimeout(left)
            try:
                if fds is None:
                    part = self.socket.recv(num_bytes - len(data))
                else:
                    part, received, _, _ = socket.recv_fds(self.socket, num_bytes - len(data), 1)
                    fds += received
            except TimeoutError:
                raise
            except OSError as error:
                raise ChannelError(str(error)) from error
            if not part:
                raise ChannelError("ended inside a message" if data else "ended")
            data += part
        return bytes(data)


class SharedBlock:
    """Memory that two processes share."""

    def __init__(self, fd: int, num_bytes: int) -> None:
        self.fd = fd
        self.num_bytes = num_bytes
        self.memory = mmap.mmap(fd, num_bytes)

    @classmethod
    def create(cls, num_bytes: int) -> SharedBlock:
        """Allocate zero-filled memory: a sealed memfd where there is one, otherwise an unlinked temporary file."""
        try:
            fd = os.memfd_create("gwm-frames", _MFD_FLAGS)
        except (AttributeError, OSError):  # this build of Python lacks it, or the kernel does
            with tempfile.TemporaryFile() as file:
                fd = os.dup(file.fileno())
            os.ftruncate(fd, num_bytes)
        else:
            os.ftruncate(fd, num_bytes)
            fcntl.fcntl(fd, _F_ADD_SEALS, _SEALS)
        return cls(fd, num_bytes)

    def close(self) -> None:
        """Release the memory; the other process keeps its own view."""
        os.close(self.fd)
        with contextlib.suppress(BufferError):  # the traceback of an exception may still refer to a view
            self.memory.close()


class Link:
    """The decoder's end: requests file bytes, and returns arrays through a ring of shared-memory slots."""

    def __init__(self, channel: Channel, window: SharedBlock) -> None:
        self.channel = channel
        self.window = window
        self._ring: SharedBlock | None = None
        self._slot_bytes = 0
        self._num_slots = 0
        self._free = 0
        self._next_slot = 0
        self._requests: deque[float] = deque()

    def open(self, offer: Mapping[str, Any]) -> BinaryIO:
        """Return the file that the caller offers with a job or request."""
        num_bytes = int(offer["num_bytes"])
        file = io.BufferedReader(_RemoteFile(self, num_bytes), _READ_AHEAD_BYTES)
        # demuxers seek often, and each seek beyond the buffer is a request to the caller
        return io.BytesIO(file.read()) if num_bytes <= self.window.num_bytes else cast(BinaryIO, file)

    def read(self, offset: int, num_bytes: int) -> memoryview:
        """Return up to ``num_bytes`` of the file, valid until the next call."""
        self.channel.send({"read": offset, "bytes": min(num_bytes, self.window.num_bytes)})
        return memoryview(self.window.memory)[: int(self.wait_for("got")["got"])]

    def send_picture(self, picture: NDArray[Any], message: dict[str, Any]) -> None:
        """Copy an array into the next free slot, waiting for one if needed, and send ``message`` with it."""
        self.reserve(picture.nbytes)
        while not self._free:
            self._take(self.channel.receive()[0])
        assert self._ring is not None, "reserve sets it"
        start = self._next_slot * self._slot_bytes
        target = np.frombuffer(self._ring.memory, np.uint8, picture.nbytes, start)
        np.copyto(target.reshape(picture.shape), picture.view(np.uint8))
        message = {**message, "shape": picture.shape, "slot": self._next_slot}
        self._next_slot = (self._next_slot + 1) % self._num_slots
        self._free -= 1
        self.channel.send(message)

    def send_bytes(self, data: bytes) -> None:
        """Send data of any length, in as many slots as it takes."""
        self.reserve(self.window.num_bytes)
        for start in range(0, len(data), self.window.num_bytes):
            self.send_picture(np.frombuffer(data[start : start + self.window.num_bytes], np.uint8)[None], {"data": 1})

    def next_request(self, timeout: float | None) -> float | None:
        """Return the frame interval of the caller's next request for a frame; None if none comes in time."""
        while not self._requests and self.channel.has_message(timeout):
            self._take(self.channel.receive()[0])
        return self._requests.popleft() if self._requests else None

    def reserve(self, num_bytes: int) -> None:
        """Ask the caller for slots of ``num_bytes``, unless the current ones are large enough."""
        if num_bytes <= self._slot_bytes:
            return
        self.channel.send({"reserve": num_bytes})
        answer = self.wait_for("slots")
        self._slot_bytes = int(answer["slot_bytes"])
        self._num_slots = int(answer["slots"])
        self._ring = SharedBlock(answer["fd"], self._slot_bytes * self._num_slots)
        self._free = self._num_slots
        self._next_slot = 0

    def wait_for(self, key: str) -> dict[str, Any]:
        """Return the next message that has ``key``, with its file descriptor as ``fd``."""
        while True:
            message, fd = self.channel.receive()
            if key in message:
                return {**message, "fd": fd}
            self._take(message)

    def _take(self, message: dict[str, Any]) -> None:
        if "next" in message:
            self._requests.append(float(message["next"]))
        else:
            self._free += int(message["free"])


class _RemoteFile(io.RawIOBase):
    """A read-only file whose bytes come from the caller on request."""

    def __init__(self, link: Link, num_bytes: int) -> None:
        self._link = link
        self._num_bytes = num_bytes
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._num_bytes}[whence]
        self._position = max(0, base + offset)
        return self._position

    def readinto(self, target: Any) -> int:
        if self._position >= self._num_bytes:
            return 0
        data = self._link.read(self._position, len(target))
        target[: len(data)] = data
        self._position += len(data)
        return len(data)


Levels = tuple[float, float]
"""Black point and white point: the values that are mapped to 0 and 255."""


def common_levels(ranges: Iterable[Levels | None]) -> Levels | None:
    """Return the union of value ranges, so that the frames of a clip are scaled alike; None as soon as one is None."""
    union = None
    for levels in ranges:
        if levels is None:
            return None
        union = levels if union is None else (min(union[0], levels[0]), max(union[1], levels[1]))
    return union


@dataclass(frozen=True, kw_only=True)
class VideoInfo:
    """Properties of a video. Values that its header lacks are None.

    Attributes:
        width: Of the frame after rotation, in pixels; likewise ``height``.
        num_frames: An estimate for a raw stream of more than 8 MB.
        is_rate_assumed: Whether ``frame_rate`` is the user's or the default, and not the file's own.
        pixel_aspect: Sample aspect ratio: the displayed width of a pixel divided by its height.
        num_audio_tracks: Audio tracks that can be decoded.
        timecode: SMPTE timecode of the first frame, such as ``15:12:35:21``; drop-frame ends in ``;21``.
        may_jump: Whether the clock may start again within the file, which makes ``duration_seconds`` too short.
    """

    width: int
    height: int
    num_frames: int | None
    frame_rate: float | None
    duration_seconds: float | None
    is_rate_assumed: bool = False
    pixel_aspect: float = 1.0
    num_audio_tracks: int = 0
    timecode: str | None = None
    may_jump: bool = False

    @property
    def stretch(self) -> float:
        """The factor of the width that makes the pixels square; 1 if they nearly are, or if the tag is absurd."""
        return self.pixel_aspect if 1.02 < max(self.pixel_aspect, 1 / self.pixel_aspect) <= 4 else 1.0


class AudioChunk(NamedTuple):
    """PCM samples, int32 [N, channels]. ``position`` counts samples from the first video frame; it may be negative.

    ``channel_mask`` has the bit of ``SPEAKERS`` for each channel, in their order; it is 0 for unlabelled channels.
    """

    sample_rate: int
    position: int
    samples: NDArray[np.int32]
    channel_mask: int = 0


class PacketFormat(NamedTuple):
    """The codec, ``h264`` or ``hevc``, and the frame size of packets."""

    codec: str
    width: int
    height: int


class Packet(NamedTuple):
    """One compressed frame in Annex B form, and its presentation time. An I-frame includes the parameter sets."""

    seconds: float
    is_keyframe: bool
    data: bytes


def pack(packets: Iterable[Packet]) -> bytes:
    """Serialise packets."""
    return b"".join(
        part
        for each in packets
        for part in (_PACKET_HEADER.pack(each.seconds, each.is_keyframe, len(each.data)), each.data)
    )


def unpack(data: bytes) -> list[Packet]:
    """Return the packets of ``pack``. Raises struct.error if a header is incomplete."""
    packets = []
    at = 0
    while at < len(data):
        seconds, is_keyframe, length = _PACKET_HEADER.unpack_from(data, at)
        at += _PACKET_HEADER.size + length
        packets.append(Packet(seconds, is_keyframe, data[at - length : at]))
    return packets
