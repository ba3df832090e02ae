"""Segments the chunks of one long clip in several Ray workers.

Each worker decodes the clip from its start and skips the chunks of the others, since decoding takes about a hundredth
of the time. The results return in order, and the driver links their tracks exactly as it does for its own chunks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from model.masks import Image
from model.video import ChunkResult, VideoPredictor
from tasks.compute import usable, use_threads
from tasks.compute.shares import Needs, PoolResources
from tasks.errors import FootageError
from tasks.footage import DecodeOptions, FootageItem, probe
from tasks.prediction import MAX_CHUNK_FRAMES, ClipPlan, footage_clip, read_chunks
from tasks.settings import Settings

MIN_FRAMES = 2 * MAX_CHUNK_FRAMES
"""Minimum number of distinct frames. A shorter clip is finished before the workers have started."""

MIN_WORKERS = 4
"""A single process keeps two cores busy, so fewer workers would gain little."""

MAX_WORKERS = 64
"""The driver, which refines and writes all masks, cannot keep up with more."""


def is_long(item: FootageItem) -> bool:
    """Return whether the header of a clip announces enough frames for parallel chunks."""
    with suppress(FootageError):  # reported when the clip is segmented
        return (probe(item).num_frames or 0) >= MIN_FRAMES
    return False


@dataclass(frozen=True, kw_only=True)
class LongClip:
    """What a worker needs to find the chunks of a clip."""

    item: FootageItem
    decode: DecodeOptions
    plan: ClipPlan


@dataclass(frozen=True, kw_only=True)
class ChunkWorkers:
    """A pool of Ray workers. Each needs the resources ``needs``, and calls ``build`` once with its device."""

    build: Callable[[str], VideoPredictor]
    needs: Needs
    settings: Settings

    @contextmanager
    def segment(self, clip: LongClip) -> Iterator[Iterator[ChunkResult] | None]:
        """Provide the results of all chunks in order, or None if Ray does not start."""
        from tasks.compute.cluster import optional_ray_session, resources
        from tasks.compute.pool import PoolResult, run_in_order

        def unpack(result: PoolResult[int]) -> ChunkResult:
            if result.status == "died":
                raise FootageError("crashed", f"a worker died {result.attempts} times, possibly out of memory")
            if result.error is not None:
                raise result.error
            return result.value

        with optional_ray_session(self.settings) as has_started:
            if not has_started:
                yield None
                return
            allocation = resources(self.needs, MAX_WORKERS, self.settings)
            arguments, reads = (self, clip, allocation), {"the footage": [clip.item.uri]}
            with closing(run_in_order(ChunkWorker, arguments, resources=allocation, reads=reads)) as results:
                yield map(unpack, results)


class ChunkWorker:
    """One worker. It expects ascending chunk numbers, and decodes the clip again for an earlier one."""

    def __init__(self, workers: ChunkWorkers, clip: LongClip, allocation: PoolResources) -> None:
        use_threads(allocation.num_threads)
        self._predictor, self._clip = workers.build(usable(allocation.device)), clip
        self._next, self._chunks = 0, self._read()

    def run(self, number: int) -> ChunkResult | None:
        """Return the result of a chunk, or None beyond the end of the clip."""
        if number < self._next:
            self._next, self._chunks = 0, self._read()
        for frames in self._chunks:
            self._next += 1
            if self._next > number:
                return self._predictor.segment_chunk(frames, stride=self._clip.plan.stride)
            deque(frames, maxlen=0)
        return None

    def _read(self) -> Generator[Iterator[Image], None, None]:
        return read_chunks(self._predictor, footage_clip(self._clip.item, self._clip.decode), self._clip.plan)
