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
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from io import BufferedIOBase
from itertools import islice

import torch

from model.video import ProbabilitySpool, VideoPredictor
from tasks.compute import limited_threads, prefetched, use_threads
from tasks.prediction import MAX_CHUNK_FRAMES, Clip, ClipChunk, segment_chunks

MIN_FRAMES = MAX_CHUNK_FRAMES + 500
"""Minimum number of frames. For fewer, the child's start costs more than it saves."""

logger = logging.getLogger(__name__)


def should_use_child(predictor: VideoPredictor, clip: Clip) -> bool:
    """Return whether the clip is long enough for a child process, and a CPU core is free for it."""
    is_long = (clip.num_frames or 0) >= MIN_FRAMES
    return is_long and predictor.networks.device.type == "cpu" and torch.get_num_threads() > 1


@contextmanager
def chunks_with_child(
    predictor: VideoPredictor, clip: Clip, segment_here: Callable[..., Generator[ClipChunk]]
) -> Iterator[Iterator[ClipChunk]]:
    """Provide all chunks in order. Within the block, each process has half of the threads.

    If the child fails, this process segments the remaining chunks, so an error of the footage is raised as usual.
    ``segment_here`` is ``segment_chunks`` for this predictor and clip, with the caller's callbacks.
    """
    num_threads, has_ended = max(1, torch.get_num_threads() // 2), threading.Event()

    def chunks(pipe: BufferedIOBase) -> Iterator[ClipChunk]:
        with closing(segment_here()) as own:
            yield from islice(own, 1)
        count = 1
        with suppress(EOFError, pickle.UnpicklingError):
            while (chunk := pickle.load(pipe)) is not None:
                yield _with_segments(chunk, ProbabilitySpool.load(pipe))
                count += 1
            return
        if not has_ended.is_set():
            logger.info("the child process ended before chunk %d; continuing without it", count)
            yield from segment_here(lambda number: number >= count)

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
        for chunk in segment_chunks(predictor, clip, lambda number: number > 0):
            pickle.dump(_with_segments(chunk, ProbabilitySpool()), pipe)
            chunk.result.segments.dump(pipe)
            pipe.flush()
        pickle.dump(None, pipe)


def _with_segments(chunk: ClipChunk, segments: ProbabilitySpool) -> ClipChunk:
    return replace(chunk, result=replace(chunk.result, segments=segments))
