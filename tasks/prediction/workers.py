"""Applies a predictor to many items, in Ray actors or in this process.

Each actor loads the networks once and takes one item at a time, so a crash costs one retry of one item. Ray is imported
only when it is used, because that takes seconds.

The finished chunks of a long clip are kept during a run, so a worker that was stopped loses only its last chunk. The
next worker reads them, writes their masks again, and segments the rest. The files are pickles in a shared folder, so
each is signed with a secret that exists only in the memory of the run.
"""

from __future__ import annotations

import hashlib
import hmac
import pickle
import secrets
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import TYPE_CHECKING, Any, TypeVar

from model.video.predictor import VideoPredictor
from tasks.base.errors import GwmError, StorageError
from tasks.base.settings import Settings
from tasks.compute.allocation import available_memory, num_cpus, select_device, usable_device, use_threads
from tasks.compute.shares import PoolResources, size_pool
from tasks.prediction.clips import MAX_CHUNK_FRAMES, ClipChunk, ReadableClip, segment_chunks
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.storage.location import Location, location

if TYPE_CHECKING:
    from tasks.compute.scheduler import PoolResult


MIN_ITEMS = 4
"""Fewer are done before the processes of a local Ray have started and loaded the model."""

Item = TypeVar("Item")
Value = TypeVar("Value")

_FOLDER = ".chunks"
_ABANDONED_AFTER = timedelta(days=7)
_SIGNATURE_BYTES = 32


class WorkerDiedError(GwmError):
    """The process of a worker crashed in every attempt at an item."""


def max_workers(spec: PredictorSpec, num_items: int, settings: Settings) -> int:
    """Return how many workers can run at once, at most ``num_items``. A cluster is assumed to autoscale."""
    if settings.ray_address:
        return 0 if settings.ingest_actors == 0 else num_items
    here = {"CPU": settings.ray_cpus or num_cpus(), "memory": available_memory()}
    on_cpu = replace(spec.needs, gpu=0)  # a GPU never raises the limit
    return size_pool(on_cpu, [here], num_items, settings).num_actors


def should_parallelise(spec: PredictorSpec, num_items: int, settings: Settings) -> bool:
    """Return whether a pool of workers would finish this many clips sooner than the current process."""
    return num_items >= (2 if settings.ray_address else MIN_ITEMS) and max_workers(spec, num_items, settings) > 1


def map_items(
    spec: PredictorSpec,
    items: Sequence[Item],
    work: Callable[[LoadedPredictor, Item], Value],
    on_result: Callable[[Item, Value | BaseException], None],
    settings: Settings,
    *,
    limit: int | None = None,
    device: str | None = None,
    reads: Mapping[str, Iterable[str]] | None = None,
    writes: Mapping[str, str] | None = None,
    is_wanted: Callable[[Item], bool] = lambda item: True,
    purpose: str = "segmentation",
    is_background: bool = False,
) -> int:
    """Call ``work`` for every item, and return the number of processes that did so.

    Args:
        work: must be picklable. Each worker keeps one copy of it for all its items.
        on_result: receives each item with its value or its exception, in order of completion. It may raise to stop.
        limit: the most workers to start. With 0, or if a local Ray does not start, this process does the work. None
            decides by ``should_parallelise``.
        device: for work in this process; None follows the settings.
        reads, writes, is_wanted: as in ``run_pool``.
        purpose, is_background: as in ``PoolResources``.
    """
    if limit is None:
        limit = len(items) if should_parallelise(spec, len(items), settings) else 0
    with _pool(spec, limit, settings) as shares:
        if shares:
            from tasks.compute.pool import run_pool

            def take(result: PoolResult[Item]) -> None:
                on_result(result.item, _outcome(result))

            shares = replace(shares, purpose=purpose, is_background=is_background)
            arguments = (spec.for_workers(), work, shares)
            run_pool(
                _Worker,
                arguments,
                items,
                resources=shares,
                on_result=take,
                reads=reads,
                writes=writes,
                is_wanted=is_wanted,
            )
            return shares.num_actors
    loaded = None
    for item in filter(is_wanted, items):
        loaded = loaded or spec.load(device or select_device(settings))
        try:
            outcome: Value | BaseException = work(loaded, item)
        except Exception as error:
            outcome = error
        on_result(item, outcome)
    return 1


@contextmanager
def map_in_order(
    spec: PredictorSpec,
    work: Callable[[LoadedPredictor, int], Value | None],
    settings: Settings,
    *,
    limit: int,
    reads: Mapping[str, Iterable[str]],
) -> Iterator[Iterator[Value | BaseException] | None]:
    """Like ``map_items`` for the items 0, 1, ..., until ``work`` returns None. Provides None if no worker starts."""
    from tasks.compute.pool import run_in_order

    with _pool(spec, limit, settings) as shares:
        if shares is None:
            yield None
            return
        shares = replace(shares, purpose="segmentation", is_background=True)
        with closing(run_in_order(_Worker, (spec.for_workers(), work, shares), resources=shares, reads=reads)) as found:
            yield map(_outcome, found)


@contextmanager
def _pool(spec: PredictorSpec, limit: int, settings: Settings) -> Iterator[PoolResources | None]:
    """Connect to Ray and size a pool; provide None if this process has to do the work."""
    if not limit or settings.ingest_actors == 0:
        yield None
        return
    from tasks.compute.cluster import optional_ray_session, resources

    with optional_ray_session(settings) as has_started:
        yield resources(spec.needs, limit, settings) if has_started else None


def _outcome(result: PoolResult[Any]) -> Any:
    if result.status == "died":
        return WorkerDiedError(f"its process died {result.attempts} times, possibly because memory ran out")
    return result.value if result.status == "done" else result.error


class _Worker:
    """The Ray actor of all pools."""

    def __init__(self, spec: PredictorSpec, work: Callable[[LoadedPredictor, Any], Any], shares: PoolResources) -> None:
        use_threads(shares.num_threads)
        self._loaded = spec.load(usable_device(shares.device))
        self._work = work

    def run(self, item: object) -> object:
        return self._work(self._loaded, item)


@dataclass(frozen=True)
class ChunkStore:
    """A folder that all workers of a run can reach."""

    uri: str
    secret: bytes = field(repr=False)

    def chunks(self, key: str, predictor: VideoPredictor, clip: ReadableClip) -> Generator[ClipChunk]:
        """Yield the chunks of the clip that ``key`` identifies, for ``predict_clip``: first the stored ones."""
        folder = location(self.uri) / hashlib.sha256(key.encode()).hexdigest()[:16]
        for num_stored in count():
            if (stored := self._read(folder / str(num_stored))) is None:
                break
            yield stored
        is_wanted = num_stored.__le__ if num_stored else None
        is_long = clip.num_frames is None or clip.num_frames > MAX_CHUNK_FRAMES
        with closing(segment_chunks(predictor, clip, is_wanted)) as rest:
            for number, chunk in enumerate(rest, num_stored):
                if is_long:
                    self._write(folder / str(number), chunk)
                yield chunk
        with suppress(StorageError):
            folder.delete()

    def _read(self, file: Location) -> ClipChunk | None:
        with suppress(StorageError):
            signed = file.read_bytes() if file.exists() else b""
            content = signed[_SIGNATURE_BYTES:]
            if hmac.compare_digest(signed[:_SIGNATURE_BYTES], self._signature(file, content)):
                return pickle.loads(content)
        return None

    def _write(self, file: Location, chunk: ClipChunk) -> None:
        content = pickle.dumps(chunk)
        with suppress(StorageError):  # the chunk would only be segmented again
            file.write_bytes(self._signature(file, content) + content)

    def _signature(self, file: Location, content: bytes) -> bytes:
        return hmac.digest(self.secret + file.uri.encode(), content, "sha256")


@contextmanager
def chunk_store(place: Location, spec: PredictorSpec, settings: Settings) -> Iterator[ChunkStore | None]:
    """Provide a store below ``place``, and delete it afterwards, with those of runs that were killed a week ago.

    Provides None where no worker yields, or where a chunk cannot be segmented without the earlier ones.
    """
    if not settings.ray_address or spec.adaptation or spec.preset.pipeline.is_causal:
        yield None
        return
    folder = place / _FOLDER / secrets.token_hex(8)
    try:
        yield ChunkStore(folder.uri, secrets.token_bytes(32))
    finally:
        with suppress(StorageError):
            folder.delete()
            if all(
                datetime.now(UTC) - file.modified() > _ABANDONED_AFTER for file in folder.parent.list(recursive=True)
            ):
                folder.parent.delete()
