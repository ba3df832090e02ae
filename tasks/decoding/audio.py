"""Decodes an audio track to PCM samples on the video's timeline. Runs in the sandboxed process.

Compressed packets never leave the sandbox. Re-encoding from PCM also handles codecs that MP4 and MOV cannot hold.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import av

from tasks.decoding.channel import AUDIO_RATES, MAX_AUDIO_TRACKS, SPEAKERS, AudioChunk

_JITTER_SECONDS = 0.02  # timestamps that are off by less are rounding errors of the container, not gaps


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
    for frame in _resampled(_decoded(packets)):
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


def _decoded(packets: Iterator[Any]) -> Iterator[Any]:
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
