"""Decodes an audio track to PCM samples on the video's timeline. Runs in the sandboxed process.

Compressed packets never leave the sandbox. Re-encoding from PCM also handles codecs that MP4 and MOV cannot hold.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import av
import numpy as np
from numpy.typing import NDArray

from tasks.decoding._channel import AUDIO_LAYOUTS, AUDIO_RATES, MAX_AUDIO_TRACKS

_JITTER_SECONDS = 0.02  # timestamps that are off by less are rounding errors of the container, not gaps


def audio_streams(container: Any) -> list[Any]:
    """Return the audio streams that FFmpeg can decode, the default one first."""
    streams = [stream for stream in container.streams.audio if stream.codec_context is not None]
    streams.sort(key=lambda stream: not stream.disposition & av.stream.Disposition.default)
    return streams[:MAX_AUDIO_TRACKS]


def decode_audio(container: Any, stream: Any, video_start: float) -> Iterator[tuple[int, int, NDArray[np.int32]]]:
    """Yield (sample rate, position, samples [N, channels]), with the rate and channel count of the first chunk.

    Args:
        container: The open file.
        stream: One of ``audio_streams``.
        video_start: Timestamp of the first video frame in seconds. It is position 0; earlier audio is negative.
    """
    position: int | None = None
    for frame in _resampled(_decoded(container, stream)):
        stamped = (position or 0) if frame.time is None else round((frame.time - video_start) * frame.sample_rate)
        if position is None or abs(stamped - position) > _JITTER_SECONDS * frame.sample_rate:
            position = stamped
        yield frame.sample_rate, position, frame.to_ndarray().reshape(frame.samples, -1)
        position += frame.samples


def _decoded(container: Any, stream: Any) -> Iterator[Any]:
    """Yield audio frames. A damaged packet leaves a gap, and a truncated file ends the track, as in a player."""
    for other in container.streams:
        if other.index != stream.index:
            other.discard = av.stream.Discard.all
    with suppress(av.FFmpegError):
        for packet in container.demux(stream):
            with suppress(av.FFmpegError):
                yield from packet.decode()


def _resampled(frames: Iterator[Any]) -> Iterator[Any]:
    """Convert frames to one output format; broadcasts switch between stereo and 5.1 in mid-stream."""
    source, target, resampler = None, None, av.AudioResampler()
    for frame in frames:
        if source != (current := (frame.format.name, frame.layout.name, frame.sample_rate)):
            yield from resampler.resample(None)
            rate = frame.sample_rate if frame.sample_rate in AUDIO_RATES else AUDIO_RATES[-1]
            target = target or (AUDIO_LAYOUTS.get(frame.layout.nb_channels, "stereo"), rate)
            source, resampler = current, av.AudioResampler("s32", *target)
        yield from resampler.resample(frame)
    yield from resampler.resample(None)
