"""Writes the files of recorders: raw H.264, H.265 and MJPEG, and Dahua's DAV, for which FFmpeg has no muxer."""

from __future__ import annotations

import io
import struct
from collections.abc import Sequence
from datetime import datetime, timedelta
from fractions import Fraction
from typing import Any

import av
import numpy as np
from numpy.typing import NDArray
from PIL import Image

Frames = Sequence[NDArray[np.uint8]]
NOON = datetime(2024, 1, 1, 12, 0, 0, 700_000)


def access_units(frames: Frames, codec: str = "h264", rate: int = 10, parameters: str = "bframes=0") -> list[bytes]:
    """Return one Annex B packet per frame, in decoding order, with an I-frame every 6 frames."""
    encoder: Any = av.CodecContext.create("libx264" if codec == "h264" else "libx265", "w")
    encoder.height, encoder.width = frames[0].shape[:2]
    encoder.pix_fmt = "yuv420p"
    encoder.framerate = Fraction(rate)
    encoder.time_base = Fraction(1, rate)
    common = f"keyint=6:scenecut=0:open-gop=0:b-adapt=0:repeat-headers=1:qp=10:{parameters}"
    quiet = "log-level=none:pools=none:frame-threads=1"
    encoder.options = {"x264-params": common} if codec == "h264" else {"x265-params": f"{common}:{quiet}"}
    packets = []
    for number, image in enumerate(frames):
        frame = av.VideoFrame.from_ndarray(image, format="rgb24")
        frame.pts = number
        packets += encoder.encode(frame)
    return [bytes(packet) for packet in (*packets, *encoder.encode(None))]


def jpeg(image: NDArray[np.uint8], **options: Any) -> bytes:
    buffer = io.BytesIO()
    Image.fromarray(image).save(buffer, options.pop("format", "JPEG"), quality=95, **options)
    return buffer.getvalue()


def with_thumbnail(data: bytes) -> bytes:
    """Insert an Exif segment that contains another whole JPEG."""
    body = b"Exif\0\0II*\0\x08\0\0\0\0\0\0\0\0\0" + jpeg(np.zeros((8, 8, 3), np.uint8))
    return data[:2] + b"\xff\xe1" + struct.pack(">H", len(body) + 2) + body + data[2:]


def multipart(jpegs: Sequence[bytes]) -> bytes:
    """Return what ``curl`` saves from a webcam's ``multipart/x-mixed-replace`` address."""
    head = b"--frame\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n"
    return b"".join(head % len(data) + data + b"\r\n" for data in jpegs)


def dav_frame(kind: int, payload: bytes, clock: datetime, counter_ms: int, extension: bytes = b"") -> bytes:
    """Return a frame of DAV. ``kind`` is 0xFD for a keyframe, 0xFC for other video and 0xF0 for audio."""
    date = (clock.year - 2000) << 26 | clock.month << 22 | clock.day << 17 | clock.hour << 12
    date |= clock.minute << 6 | clock.second
    length = 24 + len(extension) + len(payload) + 8
    header = struct.pack("<4sB3xIIIHBx", b"DHAV", kind, 0, length, date, counter_ms % 65536, len(extension))
    return header + extension + payload + struct.pack("<4sI", b"dhav", length)


def dav_frames(
    units: Sequence[bytes],
    times_ms: Sequence[int] | None = None,
    *,
    codec: str = "h264",
    rate: int = 10,
    clock_error: timedelta = timedelta(0),
) -> list[bytes]:
    """Return the DAV frames of 64 x 48 video. The counter wraps early on; ``clock_error`` starts at frame 5."""
    extension = bytes([0x80, 0, 8, 6, 0x81, 0, {"h264": 8, "hevc": 12}[codec], rate])
    frames = []
    for number, (unit, ms) in enumerate(zip(units, times_ms or range(0, 100 * len(units), 100), strict=True)):
        clock = NOON + timedelta(milliseconds=ms) + (number >= 5) * clock_error
        is_key = number % 6 == 0
        frames.append(dav_frame(0xFD if is_key else 0xFC, unit, clock, 65_000 + ms, extension if is_key else b""))
    return frames


def dav_audio(samples: NDArray[np.int16], time_ms: int) -> bytes:
    """Return a DAV frame of mono PCM at 8 kHz."""
    clock = NOON + timedelta(milliseconds=time_ms)
    return dav_frame(0xF0, samples.tobytes(), clock, 65_000 + time_ms, bytes([0x83, 1, 0x10, 2]))
