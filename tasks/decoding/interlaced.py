"""Deinterlaces video with FFmpeg's bwdif filter."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any

import av
from av.filter import Graph

from tasks.decoding.decoded import DecodedFrame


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
