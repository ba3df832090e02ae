"""The caller's side of the jobs ``feed`` and ``mux``: frames and packets of a camera or a recording, and clips."""

from __future__ import annotations

import io
import math
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import Packet, PacketFormat, pack, unpack
from tasks.decoding.session import DecodeSession
from tasks.decoding.tls import verified_route

_STALL_SECONDS = 10.0  # of a camera, while connecting or between packets
_FOREVER = 2e9  # seconds; 63 years
_PIPE_STALL_SECONDS = 86_400.0  # a pipe cannot be reopened, so it is worth waiting for
_MAX_DATA_BYTES = 512 << 20


@dataclass(frozen=True, kw_only=True, eq=False)
class FeedFrame:
    """A sampled frame, and what happened since the previous one.

    Attributes:
        seconds: On the feed's continuous timeline, which starts near 0.
        clock: When a live frame arrived, as Unix time and without network jitter; None for a file.
        image: uint8 [H, W, 3], RGB, upright.
        packets: All packets since the previous frame, in decoding order and on the same timeline.
        num_dropped: Frames that should have been sampled, but for which the caller or the decoder had no time.
        num_damaged: Frames that could not be decoded whole, and were left out.
    """

    seconds: float
    clock: float | None
    image: NDArray[np.uint8]
    packets: list[Packet]
    format: PacketFormat
    num_dropped: int
    num_damaged: int


class Feed(DecodeSession):
    """A source that a sandboxed process decodes, inside a ``with`` block. Its methods raise FootageError.

    Args:
        source: An open file, a URL of ``LIVE_PROTOCOLS``, the path of a V4L2 device, or the descriptor of a pipe. The
            child gets a URL through its socket, so that no command line shows the password.
        name: For messages.
        limits: Those on duration apply only to a file.
        max_side: Frames are downscaled to this many pixels.
        interval: Seconds between the first frames.
        certificates: The only ones that a URL's TLS may rest on, as PEM; None stands for the system's authorities.
        stream: The index of a file's video stream; None is the one that players show.
    """

    def __init__(
        self,
        source: BinaryIO | str | int,
        name: str,
        limits: DecodeLimits,
        *,
        max_side: int,
        interval: float,
        certificates: str | None = None,
        stream: int | None = None,
    ) -> None:
        self._connecting = ExitStack()
        self._failures: list[FootageError] = []
        job = {"do": "feed", "name": name, "max_side": max_side, "interval": interval, "stream": stream}
        endless = replace(limits, max_duration_seconds=_FOREVER, cpu_seconds=_FOREVER, wall_seconds=_FOREVER)
        if isinstance(source, int):
            super().__init__(job | {"live": "pipe"}, replace(endless, stall_seconds=_PIPE_STALL_SECONDS))
            self.send({"pipe": True}, source)
        elif isinstance(source, str):
            job |= {"live": "url" if "://" in source else "device", "address": source}
            with ExitStack() as stack:
                if job["live"] == "url":
                    route = stack.enter_context(verified_route(source, certificates))
                    job |= {"address": route.address, "options": route.options}
                    self._failures = route.failures
                super().__init__(job, replace(endless, stall_seconds=min(limits.stall_seconds, _STALL_SECONDS)))
                self._connecting = stack.pop_all()
        else:
            super().__init__(job, limits, source)
        self._is_requested = False
        self.request(interval)
        self.duration_seconds = 0.0
        """After the last frame, the length of the timeline."""
        self.last_packets: list[Packet] = []
        """After the last frame, the packets that followed it."""

    def __exit__(self, *exception: object) -> None:
        with self._connecting:
            super().__exit__(*exception)

    def open(self) -> tuple[float | None, str]:
        """Wait until the source is open. Returns the duration in seconds and the creation time that a file declares."""
        try:
            with self._connecting:
                message = self.answer()
        except FootageError as error:
            raise next(iter(self._failures), error) from None
        with self.validating():
            return message.get("duration") and _finite(message["duration"]), str(message.get("created", ""))

    def request(self, interval: float) -> None:
        """Let the child prepare the frame ``interval`` seconds after the last one, unless one is requested already."""
        if not self._is_requested:
            self._is_requested = True
            self.send({"next": interval})

    def read(self, interval: float) -> FeedFrame | None:
        """Like ``request``, but wait for the frame and return it; None at the end."""
        self.request(interval)
        self._is_requested = False
        data, message = _receive_bytes(self)
        with self.validating():
            packets = [each for each in unpack(data) if math.isfinite(each.seconds)]
            if "end" in message:
                self.duration_seconds = _finite(message["end"])
                self.last_packets = packets
                return None
            image = self.picture(message)
            codec, width, height = message["format"]
            return FeedFrame(
                seconds=_finite(message["seconds"]),
                clock=message["captured"] and _finite(message["captured"]) + time.time() - time.monotonic(),
                image=image.reshape(*image.shape[:2], 3),
                packets=packets,
                format=PacketFormat(str(codec), int(width), int(height)),
                num_dropped=int(message["dropped"]),
                num_damaged=int(message["damaged"]),
            )


def mux_clip(packets: Sequence[Packet], packet_format: PacketFormat, limits: DecodeLimits) -> bytes:
    """Return an MP4 file of packets that start with an I-frame. A sandboxed process muxes them. Raises FootageError."""
    job = {"do": "mux", "name": "a clip", "format": packet_format}
    with DecodeSession(job, limits, io.BytesIO(pack(packets))) as session:
        return _receive_bytes(session)[0]


def _receive_bytes(session: DecodeSession) -> tuple[bytes, dict[str, Any]]:
    """Return the data that the child sends next, and the message after it."""
    data = bytearray()
    while "data" in (message := session.answer()):
        data += session.picture(message).data
        with session.validating():
            if len(data) > _MAX_DATA_BYTES:
                raise ValueError(f"more than {_MAX_DATA_BYTES} bytes at once")
    return bytes(data), message


def _finite(value: Any) -> float:
    if not abs(number := float(value)) < _FOREVER:
        raise ValueError(f"a time of {number} seconds")
    return number
