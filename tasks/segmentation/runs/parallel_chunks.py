"""Segments the chunks of one long clip in several Ray workers.

Each worker decodes the clip from its start and skips the chunks of the others, since decoding takes about a hundredth
of the time. The results return in order, and the driver links their tracks exactly as it does for its own chunks.
A chunk that needs the memory of the previous one is segmented again by the driver (``predict_clip``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import accumulate

from tasks.base.errors import FootageError
from tasks.base.settings import Settings
from tasks.footage.frames import probe
from tasks.footage.search import FootageItem
from tasks.prediction.clips import MAX_CHUNK_FRAMES, ClipChunk, ReadableClip, segment_chunks
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import WorkerDiedError, map_in_order, max_workers

MIN_FRAMES = 2 * MAX_CHUNK_FRAMES
"""Minimum number of frames. A shorter clip is finished before the workers have started."""

MIN_WORKERS = 4
"""A single process keeps two cores busy, so fewer workers would gain little."""

MAX_WORKERS = 64
"""The driver, which refines and writes all masks, cannot keep up with more."""


def are_long(items: Iterable[FootageItem]) -> bool:
    """Return whether the headers of some clips announce enough frames, together, to start workers."""
    return any(total >= MIN_FRAMES for total in accumulate(map(_announced_frames, items)))


def _announced_frames(item: FootageItem) -> int:
    with suppress(FootageError):  # reported when the clip is segmented
        return 1 if item.kind == "image" else probe(item).num_frames or 0
    return 0


@contextmanager
def parallel_chunks(
    spec: PredictorSpec, clip: ReadableClip, uri: str, settings: Settings
) -> Iterator[Iterator[ClipChunk] | None]:
    """Provide all chunks of the footage at ``uri`` in order, or None if this process should segment them."""
    is_sequential = spec.adaptation or spec.preset.pipeline.is_causal
    if is_sequential or (clip.num_frames or 0) < MIN_FRAMES or max_workers(spec, MAX_WORKERS, settings) < MIN_WORKERS:
        yield None
        return
    with map_in_order(spec, _ChunkByNumber(clip), settings, limit=MAX_WORKERS, reads={"the footage": [uri]}) as chunks:
        yield None if chunks is None else map(_require_chunk, chunks)


def _require_chunk(outcome: ClipChunk | BaseException) -> ClipChunk:
    if isinstance(outcome, BaseException):
        raise FootageError("crashed", str(outcome)) if isinstance(outcome, WorkerDiedError) else outcome
    return outcome


class _ChunkByNumber:
    """Segments a chunk, or returns None beyond the clip. It decodes the clip again if the numbers do not ascend."""

    def __init__(self, clip: ReadableClip) -> None:
        self._clip = clip
        self._number = 0
        self._chunks: Iterator[ClipChunk] | None = None

    def __call__(self, loaded: LoadedPredictor, number: int) -> ClipChunk | None:
        if self._chunks is None or number <= self._number:
            self._chunks = segment_chunks(loaded.predictor, self._clip, lambda each: each == self._number)
        self._number = number
        return next(self._chunks, None)
