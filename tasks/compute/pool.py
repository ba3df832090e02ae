"""A pool of Ray actors that processes many items and returns exactly one result for each.

An exception becomes a result. So does a crash, such as a segmentation fault or an out-of-memory kill, after Ray has
restarted the actor and tried the item ``max_attempts`` times. An actor is stopped as soon as no item is left for it,
even if it is still starting, which frees its GPU. All actors stop with the pool, also on Ctrl-C or a cancelled flow.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Generic, Literal, Protocol, TypeVar

import ray
from ray.actor import ActorHandle
from ray.exceptions import RayError, RayTaskError

from tasks.compute.cluster import ray_session
from tasks.compute.shares import PoolResources
from tasks.errors import ServiceError
from tasks.settings import Settings

Item = TypeVar("Item")


class Worker(Protocol):
    """The object that does a pool's work. It is constructed once per process, and called once per item."""

    def run(self, item: Any, /) -> Any:
        """Process one item. The item and the result are sent between processes, so keep both small."""
        ...


@dataclass(frozen=True, kw_only=True)
class PoolResult(Generic[Item]):
    """The result of one item.

    ``status`` is ``done`` (see ``value``), ``raised`` (see ``error``), or ``died`` if the process crashed in each of
    ``attempts`` tries.
    """

    item: Item
    status: Literal["done", "raised", "died"]
    attempts: int = 1
    value: Any = None
    error: BaseException | None = None


def run_pool(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    items: Iterable[Item],
    *,
    resources: PoolResources,
    max_attempts: int = 2,
    on_result: Callable[[PoolResult[Item]], None],
) -> None:
    """Construct ``worker_class(*arguments)`` in each actor, and call its ``run`` once per item.

    Args:
        worker_class: Constructs the worker. Its exceptions are raised here, since every item would fail.
        arguments: Arguments of ``worker_class``. They may be large, such as a model's weights.
        items: Consumed lazily, at most one item per actor ahead.
        resources: The pool's size. With ``num_actors=0`` this process does the work, without crash isolation.
        max_attempts: Tries per item if its process crashes.
        on_result: Called in this process once per item, in order of completion. If it raises, the pool stops.

    Raises:
        ServiceError: An actor died before its first item.
    """
    if resources.num_actors == 0:
        _run_here(worker_class, arguments, items, on_result)
        return
    later = iter(items)
    waiting = deque(islice(later, resources.num_actors + resources.num_waiting))
    actors = _ActorGroup(worker_class, arguments, resources, max_attempts)
    busy: dict[ray.ObjectRef, tuple[ActorHandle, Item]] = {}
    try:
        actors.add(len(waiting))
        while actors.starting or busy:
            for done in _wait_for_any([*busy, *actors.starting]):
                result = None
                if done in actors.starting:
                    actor = actors.starting.pop(done)
                    _require_start(done)
                elif done in busy:
                    actor, item = busy.pop(done)
                    result = _result(done, item, max_attempts)
                else:
                    continue  # an actor that finished starting after it had been cancelled
                if waiting:
                    item = waiting.popleft()
                    waiting.extend(islice(later, 1))
                    busy[actor.run.remote(actors.job, item)] = actor, item
                else:
                    ray.kill(actor)
                if waiting:
                    actors.add(min(resources.num_waiting, len(waiting)) - len(actors.starting))
                else:
                    actors.stop_starting()
                if result is not None:
                    on_result(result)
    finally:
        actors.stop()


def _wait_for_any(calls: list[ray.ObjectRef]) -> list[ray.ObjectRef]:
    """Wait for a call to finish, and return all finished calls; one ``ray.wait`` per call is slow in a large pool."""
    first, _ = ray.wait(calls, num_returns=1)
    return ray.wait(calls, num_returns=len(calls), timeout=0)[0] or first


def run_in_order(
    worker_class: Callable[..., Worker], arguments: tuple[Any, ...], *, resources: PoolResources, max_attempts: int = 2
) -> Generator[PoolResult[int]]:
    """Yield the results of ``run(0)``, ``run(1)``, ... in order, until one returns None.

    This is for work whose length is not known in advance. Each actor receives increasing indices, and at most two
    results per actor are buffered. Close the generator to stop the actors early.
    """
    actors, free = _ActorGroup(worker_class, arguments, resources, max_attempts), deque[ActorHandle]()
    busy: dict[ray.ObjectRef, ActorHandle] = {}
    asked: deque[tuple[int, ray.ObjectRef]] = deque()
    number = 0
    try:
        actors.add(resources.num_actors)
        while True:
            while free and len(asked) < 2 * resources.num_actors:
                asked.append((number, free[0].run.remote(actors.job, number)))
                busy[asked[-1][1]] = free.popleft()
                number += 1
            if asked and asked[0][1] not in busy:
                item, reference = asked.popleft()
                result = _result(reference, item, max_attempts)
                if result.status == "done" and result.value is None:
                    return
                yield result
                continue
            (done,), _ = ray.wait([*busy, *actors.starting], num_returns=1)
            if done in actors.starting:
                free.append(actors.starting.pop(done))
                _require_start(done)
            else:
                free.append(busy.pop(done))
    finally:
        actors.stop()


class _ActorGroup:
    """The actors of a pool. ``starting`` maps each unfinished ``start`` call to its pending or initialising actor."""

    def __init__(
        self, worker_class: Callable[..., Worker], arguments: tuple[Any, ...], share: PoolResources, max_attempts: int
    ) -> None:
        # Passed with every call, because Ray warns about stored constructor arguments of a restartable actor. The list
        # keeps Ray from fetching the object for each call.
        self.job = [ray.put((worker_class, arguments))]
        self._new = lambda: (
            ray.remote(_Actor)
            .options(
                num_cpus=share.num_cpus,
                num_gpus=share.num_gpus,
                memory=share.memory or None,
                scheduling_strategy="SPREAD",  # Ray's default fills half of a node before it takes the next
                max_restarts=-1,
                max_task_retries=max_attempts - 1,
                enable_task_events=False,  # Ray's head would keep 3 kB for each item
            )
            .remote()
        )
        self._actors: list[ActorHandle] = []
        self.starting: dict[ray.ObjectRef, ActorHandle] = {}

    def add(self, number: int) -> None:
        """Create ``number`` more actors, or none if it is below 1."""
        for _ in range(number):
            self._actors.append(self._new())
            self.starting[self._actors[-1].start.remote(self.job)] = self._actors[-1]

    def stop_starting(self) -> None:
        """Stop the actors that have not started yet; otherwise each would load its model with no item left to do."""
        for actor in self.starting.values():
            ray.kill(actor)
        self.starting.clear()

    def stop(self) -> None:
        """Stop all actors. One whose start failed would otherwise hold its CPUs as long as its error is referenced."""
        for actor in self._actors:
            with suppress(RayError):
                ray.kill(actor)


@contextmanager
def pool_session(settings: Settings) -> Iterator[None]:
    """Like ``ray_session``, but do nothing if ``ingest_actors=0`` keeps the work in this process."""
    if settings.ingest_actors == 0:
        yield
        return
    with ray_session(settings):
        yield


class _Actor:
    """Hosts a worker in a Ray actor. ``start`` constructs it, since Ray hides the type of an error in ``__init__``."""

    _worker: Worker | None = None

    def start(self, job: list[ray.ObjectRef]) -> None:
        if self._worker is None:
            worker_class, arguments = ray.get(job[0])
            self._worker = worker_class(*arguments)

    def run(self, job: list[ray.ObjectRef], item: object) -> object:
        self.start(job)  # constructs the worker again if Ray has restarted the process
        assert self._worker is not None
        return self._worker.run(item)


def _require_start(reference: ray.ObjectRef) -> None:
    try:
        ray.get(reference)
    except RayTaskError as error:
        raise _cause(error) from error
    except RayError as error:
        reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
        raise ServiceError(
            f"processes died before their first item ({reason}); check for a lack of memory, and see Ray's logs in "
            "/tmp/ray/session_latest/logs"
        ) from error


def _result(reference: ray.ObjectRef, item: Item, max_attempts: int) -> PoolResult[Item]:
    try:
        return PoolResult(item=item, status="done", value=ray.get(reference))
    except RayTaskError as error:
        return PoolResult(item=item, status="raised", error=_cause(error))
    except RayError as error:
        return PoolResult(item=item, status="died", attempts=max_attempts, error=error)


def _cause(error: RayTaskError) -> BaseException:
    return error.cause if isinstance(error.cause, BaseException) else error


def _run_here(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    items: Iterable[Item],
    on_result: Callable[[PoolResult[Item]], None],
) -> None:
    worker: Worker | None = None
    for item in items:
        worker = worker or worker_class(*arguments)
        try:
            result = PoolResult(item=item, status="done", value=worker.run(item))
        except Exception as error:
            result = PoolResult(item=item, status="raised", error=error)
        on_result(result)
