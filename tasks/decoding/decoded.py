"""Decodes packets to frames and audio samples as players do. Runs in the sandboxed process.

Decoding continues after a damaged packet, and interlaced frames go through FFmpeg's bwdif filter. Audio leaves the
sandbox as PCM on the video's timeline, not compressed; re-encoding also handles codecs that MP4 and MOV cannot hold.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import av
from av.filter import Graph

from tasks.base.errors import FootageError
from tasks.decoding.channel import AUDIO_RATES, MAX_AUDIO_TRACKS, SPEAKERS, AudioChunk

_JITTER_SECONDS = 0.02  # audio timestamps that are off by less are rounding errors of the container, not gaps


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
            num_damaged += is_damaged
            num_whole += not is_damaged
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


def deinterlaced(frames: Iterable[DecodedFrame]) -> Iterator[DecodedFrame]:
    """Yield one frame per input frame, with its time. Only frames flagged as interlaced are changed.

    The output lags by one frame, because bwdif needs the next one.
    """
    graph = None
    layout = None
    unsupported = None
    waiting: deque[DecodedFrame] = deque()
    for each in frames:
        now = each.frame.width, each.frame.height, each.frame.format.name
        if graph is not None and now != layout:
            yield from _pulled(graph, waiting, is_end=True)
            graph = None
        if graph is None and each.frame.interlaced_frame and now != unsupported:
            try:
                graph = deinterlacer(each.frame)
                layout = now
            except av.FFmpegError:  # a non-standard colour matrix: pass such frames through unchanged
                unsupported = now
        if graph is None:
            yield each
            continue
        waiting.append(each)
        graph.vpush(each.frame)
        yield from _pulled(graph, waiting)
    if graph is not None:
        yield from _pulled(graph, waiting, is_end=True)


def deinterlacer(frame: Any) -> Graph:
    """Return a filter graph for frames of this size and format."""
    graph = Graph()
    graph.threads = 1  # every thread reserves address space, which is limited
    source = graph.add(
        "buffer",
        f"video_size={frame.width}x{frame.height}:pix_fmt={frame.format.name}:time_base=1/1000"
        f":colorspace={frame.colorspace}:range={frame.color_range}",
    )
    # one output frame per input frame; progressive frames pass through
    bwdif = graph.add("bwdif", "mode=send_frame:parity=auto:deint=interlaced")
    graph.link_nodes(source, bwdif, graph.add("buffersink")).configure()
    return graph


def _pulled(graph: Graph, waiting: deque[DecodedFrame], *, is_end: bool = False) -> Iterator[DecodedFrame]:
    """Yield the frames that the filter has ready, with the times of their input frames."""
    if is_end:
        graph.vpush(None)
    while waiting:
        try:
            made = graph.vpull()
        except (av.error.BlockingIOError, av.error.EOFError):
            return
        yield waiting.popleft()._replace(frame=made)


def audio_streams(container: Any) -> list[Any]:
    """Return the audio streams that FFmpeg can decode, the default one first."""
    streams = [stream for stream in container.streams.audio if stream.codec_context is not None]
    streams.sort(key=lambda stream: not stream.disposition & av.stream.Disposition.default)
    return streams[:MAX_AUDIO_TRACKS]


def decode_audio(packets: Iterator[Any], video_start: float) -> Iterator[AudioChunk]:
    """Yield the samples of a track, with the rate and the channels of its first chunk.

    Args:
        packets: Those of one of ``audio_streams``.
        video_start: Timestamp of the first video frame in seconds. It is position 0; earlier audio is negative.
    """
    position: int | None = None
    for frame in _resampled(_audio_frames(packets)):
        stamped = (position or 0) if frame.time is None else round((frame.time - video_start) * frame.sample_rate)
        if position is None or abs(stamped - position) > _JITTER_SECONDS * frame.sample_rate:
            position = stamped
        samples = frame.to_ndarray().reshape(frame.samples, -1)
        yield AudioChunk(frame.sample_rate, position, samples, _channel_mask(frame.layout))
        position += frame.samples


def _channel_mask(layout: Any) -> int:
    """Return ``AudioChunk.channel_mask`` of a PyAV layout."""
    names = [channel.name for channel in layout.channels]
    is_labelled = names == [name for name in SPEAKERS if name in names]
    return sum(1 << SPEAKERS.index(name) for name in names) if is_labelled else 0


def _audio_frames(packets: Iterator[Any]) -> Iterator[Any]:
    """Yield audio frames. A damaged packet leaves a gap, and a truncated file ends the track, as in a player."""
    with suppress(av.FFmpegError):
        for packet in packets:
            with suppress(av.FFmpegError):
                yield from packet.decode()


def _resampled(frames: Iterator[Any]) -> Iterator[Any]:
    """Convert frames to one output format; broadcasts switch between stereo and 5.1 in mid-stream."""
    source = None
    target = None
    resampler = av.AudioResampler()
    for frame in frames:
        if source != (current := (frame.format.name, frame.layout.name, frame.sample_rate)):
            yield from resampler.resample(None)
            rate = frame.sample_rate if frame.sample_rate in AUDIO_RATES else AUDIO_RATES[-1]
            target = target or (frame.layout.name, rate)
            source = current
            resampler = av.AudioResampler("s32", *target)
        yield from resampler.resample(frame)
    yield from resampler.resample(None)
