"""A clip in forms that a browser can show: id maps as runs, which need no decoder, timestamps, and H.264 proxies."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import av
import numpy as np

from model.masks.ids import narrowed
from model.masks.run_length import run_lengths
from model.masks.shapes import Ids
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.results.result_folder import RESULT_FILE
from tasks.visualisation.video import VideoWriter

_MAX_PROXY_SIDE = 1280  # large enough to judge mask boundaries, small enough to encode while the user waits
_KEYFRAME_INTERVAL = 12  # keeps stepping backwards as fast as stepping forwards
_DEFAULT_FRAME_RATE = 24.0
_MAX_FRAME_RATE = 1000.0  # the limit of VideoWriter
_WIDE_IDS = 1 << 31  # flag in the run count
_MAX_DISPLAY_SIDE = 1280  # a browser without a GPU has to paint an id map in a few milliseconds


def frame_times(overlay: Path, num_frames: int) -> list[float]:
    """Return frame timestamps, in seconds from the first frame, for a legacy result that did not store them.

    They come from the packets of the overlay video. That is our own output and nothing is decoded, so it is safe to
    read in this process. A result without an overlay, such as a single image, gets the default frame rate.
    """
    if not overlay.exists():
        return [frame / _DEFAULT_FRAME_RATE for frame in range(num_frames)]
    with av.open(str(overlay), format="mp4") as container:
        stream = container.streams.video[0]
        ticks = sorted(packet.pts for packet in container.demux(stream) if packet.pts is not None)
        return [round(float((tick - ticks[0]) * stream.time_base), 6) for tick in ticks]


def write_proxy_video(result: Path, path: Path, on_frame: Callable[[int], None]) -> None:
    """Transcode the footage of a result folder to H.264, with the frame timestamps that the result has."""
    assumed_rate = json.loads((result / RESULT_FILE).read_bytes()).get("assumed_frame_rate")
    item = footage_of(result)
    decode = DecodeOptions(max_side=_MAX_PROXY_SIDE, assumed_frame_rate=assumed_rate)
    header = probe(item, decode.limits())
    partial = path.with_suffix(".partial")
    rate = min(header.frame_rate or _DEFAULT_FRAME_RATE, _MAX_FRAME_RATE)
    aspect = header.pixel_aspect
    with VideoWriter(partial, fps=rate, pixel_aspect=aspect, keyframe_every=_KEYFRAME_INTERVAL) as writer:
        for frame in iterate_frames(item, decode):
            writer.write(frame.image, frame.time_seconds)
            on_frame(frame.index + 1)
    partial.rename(path)


def display_stride(size: tuple[int, int]) -> int:
    """Return the stride, in both directions, at which id maps of this size are subsampled for the browser."""
    return -(-max(size) // _MAX_DISPLAY_SIDE)


def encode_runs(ids: Ids) -> bytes:
    """Return the run count (uint32), each run's row-major start (uint32) and its id, padded to four bytes.

    The ids are uint8, or uint16 if the highest bit of the run count is set.
    """
    stride = display_stride((ids.shape[0], ids.shape[1]))
    values, lengths = run_lengths(ids[::stride, ::stride])
    values = narrowed(values)
    starts = (lengths.cumsum() - lengths).astype("<u4")
    header = np.array([len(starts) | (_WIDE_IDS if values.itemsize == 2 else 0)], "<u4")
    return header.tobytes() + starts.tobytes() + values.tobytes() + bytes(-values.nbytes % 4)
