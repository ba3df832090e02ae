"""A pool of Ray actors that processes many items and returns exactly one result for each.

An exception becomes a result. So does a crash, such as a segmentation fault or an out-of-memory kill, after the
item was tried ``MAX_ATTEMPTS`` times. An actor is stopped as soon as no item is left for it, even if it is still
starting, which frees its GPU. All actors stop with the pool, also on Ctrl-C or a cancelled flow.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import count, islice
from typing import Any

from tasks.base.settings import Settings
from tasks.compute.allocation import limited_threads
from tasks.compute.cluster import ray_session
from tasks.compute.contention import explained_waits
from tasks.compute.scheduler import MAX_ATTEMPTS, ActorGroup, Item, PoolResult, Scheduler, Worker
from tasks.compute.shared_paths import SharedPath, marked_folders, read_paths, require_visible
from tasks.compute.shares import PoolResources


def run_pool(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    items: Iterable[Item],
    *,
    resources: PoolResources,
    on_result: Callable[[PoolResult[Item]], None],
    reads: Mapping[str, Iterable[str]] | None = None,
    writes: Mapping[str, str] | None = None,
    is_wanted: Callable[[Item], bool] = lambda item: True,
    next_step: Callable[[PoolResult[Item]], Item | None] = lambda result: None,
) -> None:
    """Construct ``worker_class(*arguments)`` in each actor, and call its ``run`` once per item.

    Args:
        worker_class: Constructs the worker. Its exceptions are raised here, since every item would fail.
        arguments: Arguments of ``worker_class``. They may be large, such as a model's weights.
        items: Consumed lazily, at most one item per actor ahead.
        resources: The pool's size. With ``num_actors=0`` this process does the work, without crash isolation.
        on_result: Called in this process once per item, in order of completion. If it raises, the pool stops.
        reads: URIs that the workers read, by their name in a message, such as ``the footage``.
        writes: Folders that they write to, likewise.
        is_wanted: Called just before an item starts. An unwanted item is dropped without a result.
        next_step: May return an item that continues the work of a result. That item runs next, and ``on_result`` gets
            only the result of the last step.

    Raises:
        ConfigError: An actor of a cluster does not see ``reads`` or ``writes``, or cannot use a required GPU.
        ServiceError: An actor died before its first item.
    """
    new_worker = partial(worker_class, *arguments)
    if resources.num_actors == 0:
        _run_here(new_worker, filter(is_wanted, items), on_result, next_step)
        return
    later = iter(items)
    results: list[PoolResult[Item]] = []
    with _scheduler(new_worker, resources, reads or {}, writes or {}) as pool:

        def fill() -> None:
            pool.queue.extend(islice(later, max(0, resources.num_actors + resources.num_waiting - len(pool.queue))))

        fill()
        while pool.has_work or results:
            pool.assign(is_wanted)  # first, so that the actors work during a slow callback
            fill()
            pool.release_unused()
            while results:
                on_result(results.pop(0))
            for result in pool.collect():
                if (step := next_step(result)) is None:
                    results.append(result)
                else:
                    pool.queue.appendleft(step)


def run_in_order(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    *,
    resources: PoolResources,
    reads: Mapping[str, Iterable[str]] | None = None,
) -> Generator[PoolResult[int]]:
    """Yield the results of ``run(0)``, ``run(1)``, ... in order, until one returns None.

    This is for work whose length is not known in advance. Each worker receives increasing indices, and at most two
    results per actor are buffered. Close the generator to stop the actors early.
    """
    finished: dict[int, PoolResult[int]] = {}
    num_ahead = 2 * resources.num_actors
    fixed_size = replace(resources, num_waiting=0)
    new_worker = partial(worker_class, *arguments)
    with _scheduler(partial(_Ascending, new_worker), fixed_size, reads or {}, {}) as pool:
        pool.queue.extend(range(num_ahead))
        for number in count():
            pool.assign()
            while number not in finished:
                finished.update((result.item, result) for result in pool.collect())
                pool.assign()
            result = finished.pop(number)
            if result.status == "done" and result.value is None:
                return
            pool.queue.append(number + num_ahead)
            yield result


class _Ascending:
    """Constructs its worker anew when it takes over an earlier index from a stopped actor."""

    def __init__(self, new_worker: Callable[[], Worker]) -> None:
        self._new_worker = new_worker
        self._worker = new_worker()
        self._last = -1

    def run(self, number: int) -> Any:
        if number <= self._last:
            self._worker = self._new_worker()
        self._last = number
        return self._worker.run(number)


@contextmanager
def _scheduler(
    new_worker: Callable[[], Worker],
    resources: PoolResources,
    reads: Mapping[str, Iterable[str]],
    writes: Mapping[str, str],
) -> Iterator[Scheduler[Any]]:
    """Provide an empty pool whose actors check the paths before they construct a worker, and stop it afterwards."""
    if not resources.is_cluster:
        reads = {}
        writes = {}
    with marked_folders(writes) as marked, explained_waits(resources.purpose):
        paths = [*marked, *(path for role, uris in reads.items() for path in read_paths(role, uris))]
        actors = ActorGroup(partial(_checked_worker, new_worker, paths), resources, MAX_ATTEMPTS)
        try:
            yield Scheduler(actors, resources)
        finally:
            actors.stop(*actors.alive)


def _checked_worker(new_worker: Callable[[], Worker], paths: Sequence[SharedPath]) -> Worker:
    require_visible(paths)
    return new_worker()


@contextmanager
def pool_session(settings: Settings) -> Iterator[None]:
    """Like ``ray_session``, but start no Ray if ``ingest_actors=0`` keeps the work in this process."""
    # A worker sets the number of threads, which must not outlast the block in this process.
    with limited_threads(1) if settings.ingest_actors == 0 else ray_session(settings):
        yield


def _run_here(
    new_worker: Callable[[], Worker],
    items: Iterable[Item],
    on_result: Callable[[PoolResult[Item]], None],
    next_step: Callable[[PoolResult[Item]], Item | None],
) -> None:
    worker: Worker | None = None
    for item in items:
        worker = worker or new_worker()
        result = _call(worker, item)
        while (step := next_step(result)) is not None:
            result = _call(worker, step)
        on_result(result)


def _call(worker: Worker, item: Item) -> PoolResult[Item]:
    try:
        return PoolResult(item=item, status="done", value=worker.run(item))
    except Exception as error:
        return PoolResult(item=item, status="raised", error=error)
