"""Packets for clips: H.264 and H.265 are copied, and a clip is muxed from them. Runs in the sandboxed process."""

from __future__ import annotations

import io
from contextlib import suppress
from fractions import Fraction
from typing import Any

import av
import cv2
import numpy as np
from av.bitstream import BitStreamFilterContext
from numpy.typing import NDArray

from tasks.decoding.channel import Link, Packet, PacketFormat, unpack
from tasks.decoding.resampling import decoding_times, without_pauses

TICKS = 90_000
"""Timestamp units per second."""

COPIED_CODECS = ("h264", "hevc")


class PacketCopier:
    """Makes each group of pictures self-contained, so that a clip can start at any I-frame and span several files."""

    def __init__(self, stream: Any) -> None:
        codec = stream.codec_context.name
        chain = f"{codec}_mp4toannexb,dump_extra" if stream.codec_context.extradata else "null"
        self._filter = BitStreamFilterContext(chain, stream)

    def copy(self, packet: Any, seconds: float) -> list[Packet]:
        """Consume a PyAV packet; a damaged one is lost."""
        with suppress(av.FFmpegError):
            return [Packet(seconds, each.is_keyframe, bytes(each)) for each in self._filter.filter(packet)]
        return []


class PacketEncoder:
    """Encodes the sampled frames as H.264, for sources that browsers cannot play, such as MJPEG and raw video."""

    def __init__(self, height: int, width: int) -> None:
        self.format = PacketFormat("h264", width + width % 2, height + height % 2)
        self._encoder = encoder = av.CodecContext.create("libx264", "w")
        encoder.width = self.format.width
        encoder.height = self.format.height
        encoder.pix_fmt = "yuv420p"
        encoder.time_base = Fraction(1, TICKS)
        encoder.framerate = Fraction(10)
        encoder.gop_size = 10
        encoder.thread_count = 1
        encoder.options = {"preset": "ultrafast", "tune": "zerolatency", "crf": "25"}

    def encode(self, image: NDArray[np.uint8], seconds: float) -> list[Packet]:
        """Return the packet of an RGB frame."""
        planes = cv2.cvtColor(cv2.resize(image, self.format[1:]), cv2.COLOR_RGB2YUV_I420)
        frame = av.VideoFrame.from_ndarray(planes, format="yuv420p")
        frame.pts = round(seconds * TICKS)
        return [Packet(seconds, each.is_keyframe, bytes(each)) for each in self._encoder.encode(frame)]


def serve_mux(job: dict[str, Any], link: Link) -> None:
    """Send an MP4 file of the job's packets, the first of which is an I-frame."""
    first, *others = unpack(link.open(job).read())
    packets = [first, *(each for each in others if each.seconds > first.seconds)]  # earlier ones need the previous GOP
    shown = [round(seconds * TICKS) for seconds in without_pauses([each.seconds for each in packets])]
    codec, width, height = job["format"]
    file = io.BytesIO()
    period = max(shown) // max(1, len(shown) - 1)
    with av.open(file, "w", format="mp4") as container:
        stream = container.add_mux_stream(codec, width=width, height=height, time_base=Fraction(1, TICKS))
        for each, pts, dts in zip(packets, shown, decoding_times(shown), strict=True):
            packet = av.Packet(each.data)
            packet.stream = stream
            packet.time_base = Fraction(1, TICKS)
            packet.is_keyframe = each.is_keyframe
            packet.pts = pts
            packet.dts = dts
            packet.duration = period
            container.mux(packet)
    link.send_bytes(_tagged_hvc1(file.getvalue()) if codec == "hevc" else file.getvalue())
    link.channel.send({"end": True})


def _tagged_hvc1(clip: bytes) -> bytes:
    """Rename the sample entry from ``hev1`` to ``hvc1``, the only one that Apple's players accept.

    Muxing with that tag would strip the parameter sets from the I-frames, and a camera may change them within a clip.
    """
    at = 0
    while clip[at + 4 : at + 8] not in (b"moov", b""):
        at += max(8, int.from_bytes(clip[at : at + 4]))
    return clip[:at] + clip[at:].replace(b"hev1", b"hvc1", 1)
