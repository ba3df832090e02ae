"""Decodes the packets of a video stream and continues after damaged ones, as players do."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import av

from tasks.base.errors import FootageError


class DecodedFrame(NamedTuple):
    """A PyAV frame and its time. ``is_damaged`` means that the decoder concealed lost data in it."""

    seconds: float
    frame: Any
    is_damaged: bool


def decoded_frames(packets: Iterator[Any], stream: Any, decoder: Any, name: str) -> Iterator[tuple[Any, bool]]:
    """Yield every frame that can be decoded, and whether it is damaged.

    Raises FootageError("corrupt", ...) at the end if there was no frame or most frames were damaged. Packets that only
    the container flags as corrupt are not enough for that, because some cameras number their packets wrongly.
    """
    num_whole = num_damaged = 0
    decoder_agrees = False
    suspects: set[int | None] = set()
    for packet in _until_unreadable(packets):
        if packet is None:
            num_damaged += max(0, stream.frames - num_whole - num_damaged)
            decoder_agrees = True
        elif packet.is_corrupt:
            suspects.add(packet.pts)
        try:
            frames = decoder.decode(packet)
        except MemoryError:
            raise
        except av.FFmpegError:
            num_damaged += num_whole > 0  # errors before the first frame: the recording starts between I-frames
            decoder_agrees = True
            continue
        for frame in frames:
            is_damaged = frame.is_corrupt or (frame.pts is not None and frame.pts in suspects)
            suspects.discard(frame.pts)
            num_damaged = num_damaged + is_damaged
            num_whole = num_whole + (not is_damaged)
            decoder_agrees = decoder_agrees or frame.is_corrupt
            yield frame, is_damaged
    if num_whole + num_damaged == 0:
        raise FootageError("corrupt", f"{name} has a video stream without a frame")
    if num_damaged > num_whole and decoder_agrees:
        detail = f"{name} is mostly damaged: {num_whole} pictures are whole, {num_damaged} are not"
        raise FootageError("corrupt", detail)


def with_damaged_end(frames: Iterator[tuple[Any, bool]]) -> Iterator[tuple[Any, bool]]:
    """Mark the last frame of a truncated file as damaged."""
    held = None
    for each in frames:
        if held is not None:
            yield held
        held = each
    if held is not None:
        yield held[0], True


def _until_unreadable(packets: Iterator[Any]) -> Iterator[Any]:
    """Yield all packets, and a final None if the rest of the file is unreadable."""
    try:
        yield from packets
    except MemoryError:
        raise
    except av.FFmpegError:
        yield None
