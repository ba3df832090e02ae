"""Opens output videos that play like the footage."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from tasks.decoding.channel import MAX_AUDIO_TRACKS, VideoInfo
from tasks.footage.frames import DecodeOptions, iterate_audio, probe
from tasks.footage.search import FootageItem
from tasks.visualisation.video import Codec, VideoWriter, convert_timecode

_FRAME_RATES = (24.0, 1000.0)  # the default for footage without a frame rate, and the maximum of VideoWriter


@contextmanager
def open_video(
    path: Path,
    item: FootageItem,
    decode: DecodeOptions,
    codec: Codec = "h264",
    *,
    header: VideoInfo | None = None,
    keep_timecode: bool = False,
    fast: bool = False,
) -> Iterator[VideoWriter]:
    """Open an output video with the frame rate, pixel aspect ratio and audio of the footage.

    ``header`` is the footage's, if the caller has probed it already.
    """
    header = header or probe(item, decode.limits())
    fps = frame_rate(header, decode)
    timecode = convert_timecode(header.timecode, header.frame_rate or fps, fps) if keep_timecode else None
    with ExitStack() as stack:
        tracks = range(min(header.num_audio_tracks, MAX_AUDIO_TRACKS))
        audio = [stack.enter_context(closing(iterate_audio(item, track))) for track in tracks]
        yield stack.enter_context(
            VideoWriter(
                path, fps=fps, codec=codec, pixel_aspect=header.pixel_aspect, audio=audio, timecode=timecode, fast=fast
            )
        )


def frame_rate(header: VideoInfo, decode: DecodeOptions) -> float:
    """Return the nominal frame rate of an output video. Every frame still keeps its own timestamp."""
    default, highest = _FRAME_RATES
    return min(decode.fps or header.frame_rate or default, highest)
