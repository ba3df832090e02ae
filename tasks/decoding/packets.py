"""Compressed video packets as they cross the boundary of the sandbox. The caller stores them and never parses them."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import NamedTuple

LIVE_PROTOCOLS = {
    "rtsp": ("tcp", "rtsp"),
    "rtsps": ("tcp,tls", "rtsp"),
    "rtmp": ("rtmp,tcp", "flv"),
    "rtmps": ("rtmp,tcp", "flv"),  # always through the tunnel of tls.py
    "http": ("http,https,tcp,tls", "mpjpeg,mjpeg,mpegts,flv"),
    "https": ("https,tcp,tls", "mpjpeg,mjpeg,mpegts,flv"),
}
"""By URL scheme, the only FFmpeg protocols and demuxers that a live stream may use. None of them reads playlists."""

_HEADER = struct.Struct(">d?I")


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
        part for each in packets for part in (_HEADER.pack(each.seconds, each.is_keyframe, len(each.data)), each.data)
    )


def unpack(data: bytes) -> list[Packet]:
    """Return the packets of ``pack``. Raises struct.error if a header is incomplete."""
    packets = []
    at = 0
    while at < len(data):
        seconds, is_keyframe, length = _HEADER.unpack_from(data, at)
        at += _HEADER.size + length
        packets.append(Packet(seconds, is_keyframe, data[at - length : at]))
    return packets
