"""A pool of Ray actors that works through many items and returns exactly one result for each.

An exception becomes a result, and so does the death of a process, as by a segmentation fault or the kernel's
out-of-memory killer: Ray starts the process again and repeats the item, up to ``max_attempts`` times. An actor ends as
soon as no item is left for it, even before it has started, which frees its GPU. All actors end with the pool, also
after Ctrl-C or a cancelled flow.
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
    """The work of a pool. It is built once in each process, and called once for each item."""

    def run(self, item: Any, /) -> Any:
        """Work on one item. Item and result are sent between processes, so keep both small."""
        ...


@dataclass(frozen=True, kw_only=True)
class PoolResult(Generic[Item]):
    """The result of one item.

    status: ``done`` with a ``value``, ``raised`` with an ``error``, or ``died`` after its process ended ``attempts``
    times.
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
    """Build ``worker_class(*arguments)`` in ``resources.num_actors`` processes, and call ``run`` once per item.

    ``on_result`` is called in this process, once per item, in the order in which items end; if it raises, the pool
    ends. An exception of the constructor is raised here, since every item would fail. Raises ServiceError when
    processes die before their first item. Of ``items`` only one for each process is taken in advance.

    With ``num_actors=0`` this process does the work, for debuggers. A crash then ends everything.
    """
    if resources.num_actors == 0:
        _run_here(worker_class, arguments, items, on_result)
        return
    later = iter(items)
    waiting = deque(islice(later, resources.num_actors + resources.num_waiting))
    crew = _Crew(worker_class, arguments, resources, max_attempts)
    busy: dict[ray.ObjectRef, tuple[ActorHandle, Item]] = {}
    try:
        crew.ask_for(len(waiting))
        while crew.starting or busy:
            for done in _ended([*busy, *crew.starting]):
                result = None
                if done in crew.starting:
                    actor = crew.starting.pop(done)
                    _require_start(done)
                elif done in busy:
                    actor, item = busy.pop(done)
                    result = _result(done, item, max_attempts)
                else:
                    continue  # it began when there was nothing left to do
                if waiting:
                    item = waiting.popleft()
                    waiting.extend(islice(later, 1))
                    busy[actor.run.remote(item)] = actor, item
                else:
                    ray.kill(actor)
                if waiting:
                    crew.ask_for(min(resources.num_waiting, len(waiting)) - len(crew.starting))
                else:
                    crew.dismiss_starting()
                if result is not None:
                    on_result(result)
    finally:
        crew.dismiss()


def _ended(calls: list[ray.ObjectRef]) -> list[ray.ObjectRef]:
    """Wait until a call ends, and return all that have: to look through those of a thousand processes takes a while."""
    first, _ = ray.wait(calls, num_returns=1)
    return ray.wait(calls, num_returns=len(calls), timeout=0)[0] or first


def run_in_order(
    worker_class: Callable[..., Worker], arguments: tuple[Any, ...], *, resources: PoolResources, max_attempts: int = 2
) -> Generator[PoolResult[int]]:
    """Yield the results of ``run(0)``, ``run(1)`` and so on in this order, until one has no value.

    For work that ends nobody knows when. Each process gets rising numbers. Two results for each process may wait to be
    taken. Close the generator to end the processes before.
    """
    crew, free = _Crew(worker_class, arguments, resources, max_attempts), deque[ActorHandle]()
    busy: dict[ray.ObjectRef, ActorHandle] = {}
    asked: deque[tuple[int, ray.ObjectRef]] = deque()
    number = 0
    try:
        crew.ask_for(resources.num_actors)
        while True:
            while free and len(asked) < 2 * resources.num_actors:
                asked.append((number, free[0].run.remote(number)))
                busy[asked[-1][1]] = free.popleft()
                number += 1
            if asked and asked[0][1] not in busy:
                item, reference = asked.popleft()
                result = _result(reference, item, max_attempts)
                if result.status == "done" and result.value is None:
                    return
                yield result
                continue
            (done,), _ = ray.wait([*busy, *crew.starting], num_returns=1)
            if done in crew.starting:
                free.append(crew.starting.pop(done))
                _require_start(done)
            else:
                free.append(busy.pop(done))
    finally:
        crew.dismiss()


class _Crew:
    """The actors of a pool. starting: those that wait for room or build their worker, by the end of that."""

    def __init__(
        self, worker_class: Callable[..., Worker], arguments: tuple[Any, ...], share: PoolResources, max_attempts: int
    ) -> None:
        # Stored once and referenced for as long as the pool lives: Ray can restart an actor only while they exist.
        stored = ray.put(arguments)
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
            .remote(worker_class, stored)
        )
        self._actors: list[ActorHandle] = []
        self.starting: dict[ray.ObjectRef, ActorHandle] = {}

    def ask_for(self, number: int) -> None:
        """Ask Ray for more actors; none for a number below 1."""
        for _ in range(number):
            self._actors.append(self._new())
            self.starting[self._actors[-1].start.remote()] = self._actors[-1]

    def dismiss_starting(self) -> None:
        """End those that have not begun, for lack of items; one after another they would else start for nothing."""
        for actor in self.starting.values():
            ray.kill(actor)
        self.starting.clear()

    def dismiss(self) -> None:
        """End all, also one whose start failed: it would keep its CPUs as long as the error is kept."""
        for actor in self._actors:
            with suppress(RayError):
                ray.kill(actor)


@contextmanager
def pool_session(settings: Settings) -> Iterator[None]:
    """Provide Ray for a pool inside the block; with ``ingest_actors=0`` do nothing."""
    if settings.ingest_actors == 0:
        yield
        return
    with ray_session(settings):
        yield


class _Actor:
    """Runs in its own process. The worker is built by a call of its own, so that its exceptions keep their type."""

    def __init__(self, worker_class: Callable[..., Worker], arguments: tuple[Any, ...]) -> None:
        self._build: Callable[[], Worker] = lambda: worker_class(*arguments)
        self._worker: Worker | None = None

    def start(self) -> None:
        self._worker = self._worker or self._build()

    def run(self, item: object) -> object:
        self.start()  # builds the worker again if Ray has restarted the process
        assert self._worker is not None, "start builds it"
        return self._worker.run(item)


def _require_start(reference: ray.ObjectRef) -> None:
    try:
        ray.get(reference)
    except RayTaskError as error:
        raise _cause(error) from error
    except RayError as error:
        reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
        raise ServiceError(
            f"processes died before their first item ({reason}); look for missing memory, and for Ray's logs in "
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
