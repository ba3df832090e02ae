"""Times of a clip's frames, and a copy of footage that browsers can not play."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import av

from tasks.footage import DecodeOptions, FootageItem, iterate_frames, probe
from tasks.visualisation.video import VideoWriter

_SIDE = 1280  # pixels of the longer side: large enough to see edges, small enough to be made while somebody waits
_FRAMES_TO_A_KEYFRAME = 12  # steps back through the clip are as quick as steps forward
_FRAME_RATE, _HIGHEST_RATE = 24.0, 1000.0  # where the footage does not tell its own; that VideoWriter takes


def frame_times(overlay: Path, num_frames: int) -> list[float]:
    """Return when each frame is shown, in seconds since the first, from the overlay of a release that noted no times.

    That is this program's own file, so it is read in this process, and none of its pictures is decoded. Where there is
    none, as for a single picture, frames follow one another as those of a folder do.
    """
    if not overlay.exists():
        return [frame / _FRAME_RATE for frame in range(num_frames)]
    with av.open(str(overlay), format="mp4") as container:
        stream = container.streams.video[0]
        ticks = sorted(packet.pts for packet in container.demux(stream) if packet.pts is not None)
        return [round(float((tick - ticks[0]) * stream.time_base), 6) for tick in ticks]


def write_film(item: FootageItem, path: Path, on_frame: Callable[[int], None] = lambda done: None) -> None:
    """Write the frames of a clip as H.264, each at its own time."""
    header, partial = probe(item), path.with_suffix(".partial")
    rate, aspect = min(header.frame_rate or _FRAME_RATE, _HIGHEST_RATE), header.pixel_aspect
    with VideoWriter(partial, fps=rate, pixel_aspect=aspect, keyframe_every=_FRAMES_TO_A_KEYFRAME) as writer:
        for frame in iterate_frames(item, DecodeOptions(max_side=_SIDE)):
            writer.write(frame.image, frame.time_seconds)
            on_frame(frame.index + 1)
    partial.rename(path)
