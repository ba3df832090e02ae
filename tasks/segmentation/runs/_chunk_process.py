"""Segments the later chunks of a long clip in a child process, while this one takes the first chunk and the writing.

With a ``realtime`` model, segmenting and writing take about equally long, and both consist of many short calls. As
threads they contend for the GIL and use little more than one core.
"""

from __future__ import annotations

import logging
import os
import pickle
import subprocess
import sys
import tempfile
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from io import BufferedIOBase
from itertools import islice

import torch

from model.video import ChunkResult, ProbabilitySpool, VideoPredictor
from tasks.compute import limited_threads, prefetched, use_threads
from tasks.prediction import MAX_CHUNK_FRAMES, footage_clip, read_chunks
from tasks.segmentation.runs._parallel_chunks import LongClip

MIN_FRAMES = MAX_CHUNK_FRAMES + 500
"""Minimum number of distinct frames. For fewer, the child's start costs more than it saves."""

logger = logging.getLogger(__name__)


def should_use_child(predictor: VideoPredictor, clip: LongClip) -> bool:
    """Return whether the clip is long enough for a child process, and a CPU core is free for it."""
    return (
        clip.plan.num_frames >= MIN_FRAMES and predictor.networks.device.type == "cpu" and torch.get_num_threads() > 1
    )


@contextmanager
def chunks_with_child(
    predictor: VideoPredictor,
    clip: LongClip,
    segment_here: Callable[..., ChunkResult],
    on_received: Callable[[ChunkResult], ChunkResult],
) -> Iterator[Iterator[ChunkResult]]:
    """Provide the results of all chunks in order. Within the block, each process has half of the threads.

    If the child fails, this process segments the remaining chunks, so an error of the footage is raised as usual.

    Args:
        predictor: is pickled for the child.
        clip: the footage and its plan.
        segment_here: a wrapper of ``predictor.segment_chunk`` for the chunks of this process.
        on_received: is applied to the chunks of the child.
    """
    num_threads, has_ended = max(1, torch.get_num_threads() // 2), threading.Event()

    def chunks(pipe: BufferedIOBase) -> Iterator[ChunkResult]:
        with closing(chunks_from(predictor, clip, segment_here)) as own:
            yield from islice(own, 1)
        count = 1
        with suppress(EOFError, pickle.UnpicklingError):
            while (chunk := pickle.load(pipe)) is not None:
                received = replace(chunk, segments=ProbabilitySpool.load(pipe))
                count += 1
                yield on_received(received)
            return
        if not has_ended.is_set():
            logger.info("the child process ended before chunk %d of %s; continuing without it", count, clip.item.uri)
            yield from chunks_from(predictor, clip, segment_here, count)

    with (
        limited_threads(num_threads),
        _child(predictor, clip, num_threads) as (child, pipe),
        prefetched(chunks(pipe)) as ahead,
    ):
        try:
            yield ahead
        finally:
            has_ended.set()
            child.kill()  # wakes the thread that waits for its next chunk


@contextmanager
def _child(*job: object) -> Iterator[tuple[subprocess.Popen[bytes], BufferedIOBase]]:
    """Start ``_serve``. The job goes through a file, since a pipe would block until the child has imported torch."""
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as pipe:
        with os.fdopen(writing, "wb"), tempfile.TemporaryFile() as file:
            pickle.dump(job, file)
            file.seek(0)
            child = subprocess.Popen(
                [sys.executable, "-P", "-c", f"from {__name__} import _serve; _serve({writing})"],
                pass_fds=(writing,),
                env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
                stdin=file,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,  # Ctrl-C must reach this process only
            )
        with child:
            yield child, pipe


def _serve(descriptor: int) -> None:
    """Write every chunk but the first to a pipe, and then None. If the parent is killed, the next write ends it."""
    predictor, clip, num_threads = pickle.load(sys.stdin.buffer)
    use_threads(num_threads)
    with os.fdopen(descriptor, "wb") as pipe:
        for chunk in chunks_from(predictor, clip, predictor.segment_chunk, 1):
            pickle.dump(replace(chunk, segments=ProbabilitySpool()), pipe)
            chunk.segments.dump(pipe)
            pipe.flush()
        pickle.dump(None, pipe)


def chunks_from(
    predictor: VideoPredictor, clip: LongClip, segment_chunk: Callable[..., ChunkResult], first: int = 0
) -> Generator[ChunkResult]:
    """Segment the chunks of a clip in this process, from the number ``first`` on."""
    with closing(read_chunks(predictor, footage_clip(clip.item, clip.decode), clip.plan)) as inputs:
        for number, frames in enumerate(inputs):
            if number < first:
                deque(frames, maxlen=0)
            else:
                yield segment_chunk(frames, stride=clip.plan.stride)
