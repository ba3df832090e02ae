"""A pool of Ray actors that processes many items and returns exactly one result for each.

An exception becomes a result. So does a crash, such as a segmentation fault or an out-of-memory kill, after Ray has
restarted the actor and tried the item ``max_attempts`` times. An actor is stopped as soon as no item is left for it,
even if it is still starting, which frees its GPU. All actors stop with the pool, also on Ctrl-C or a cancelled flow.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Generic, Literal, Protocol, TypeVar

import ray
from ray.actor import ActorHandle
from ray.exceptions import RayError, RayTaskError

from tasks.compute._allocation import limited_threads
from tasks.compute._devices import gpu_problem_of_worker
from tasks.compute.cluster import ray_session
from tasks.compute.shared_paths import SharedPath, marked_folders, read_paths, require_visible
from tasks.compute.shares import PoolResources
from tasks.errors import ConfigError, ServiceError
from tasks.settings import Settings

Item = TypeVar("Item")

logger = logging.getLogger(__name__)

_WITHOUT_GPU = {"num_gpus": 0, "runtime_env": {"env_vars": {"CUDA_VISIBLE_DEVICES": ""}}}
"""Options of an actor. Ray does not hide a node's GPUs from an actor that reserves none."""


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
    reads: Mapping[str, Iterable[str]] | None = None,
    writes: Mapping[str, str] | None = None,
) -> None:
    """Construct ``worker_class(*arguments)`` in each actor, and call its ``run`` once per item.

    Args:
        worker_class: Constructs the worker. Its exceptions are raised here, since every item would fail.
        arguments: Arguments of ``worker_class``. They may be large, such as a model's weights.
        items: Consumed lazily, at most one item per actor ahead.
        resources: The pool's size. With ``num_actors=0`` this process does the work, without crash isolation.
        max_attempts: Tries per item if its process crashes.
        on_result: Called in this process once per item, in order of completion. If it raises, the pool stops.
        reads: URIs that the workers read, by their name in a message, such as ``the footage``.
        writes: Folders that they write to, likewise.

    Raises:
        ConfigError: An actor of a cluster does not see ``reads`` or ``writes``, or cannot use a required GPU.
        ServiceError: An actor died before its first item.
    """
    if resources.num_actors == 0:
        _run_here(worker_class, arguments, items, on_result)
        return
    with _actor_group(worker_class, arguments, resources, max_attempts, reads or {}, writes or {}) as actors:
        _run_on(actors, iter(items), resources, max_attempts, on_result)


def _run_on(
    actors: _ActorGroup,
    later: Iterator[Item],
    resources: PoolResources,
    max_attempts: int,
    on_result: Callable[[PoolResult[Item]], None],
) -> None:
    waiting = deque(islice(later, resources.num_actors + resources.num_waiting))
    busy: dict[ray.ObjectRef, tuple[ActorHandle, Item]] = {}
    actors.add(len(waiting))
    while actors.starting or busy:
        for done in _wait_for_any([*busy, *actors.starting]):
            result = None
            if done in actors.starting:
                actor = actors.starting.pop(done)
                actors.require_start(done)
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


def _wait_for_any(calls: list[ray.ObjectRef]) -> list[ray.ObjectRef]:
    """Wait for a call to finish, and return all finished calls; one ``ray.wait`` per call is slow in a large pool."""
    first, _ = ray.wait(calls, num_returns=1)
    return ray.wait(calls, num_returns=len(calls), timeout=0)[0] or first


def run_in_order(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    *,
    resources: PoolResources,
    max_attempts: int = 2,
    reads: Mapping[str, Iterable[str]] | None = None,
) -> Generator[PoolResult[int]]:
    """Yield the results of ``run(0)``, ``run(1)``, ... in order, until one returns None.

    This is for work whose length is not known in advance. Each actor receives increasing indices, and at most two
    results per actor are buffered. Close the generator to stop the actors early.
    """
    free = deque[ActorHandle]()
    busy: dict[ray.ObjectRef, ActorHandle] = {}
    asked: deque[tuple[int, ray.ObjectRef]] = deque()
    number = 0
    with _actor_group(worker_class, arguments, resources, max_attempts, reads or {}, {}) as actors:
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
                actors.require_start(done)
            else:
                free.append(busy.pop(done))


@contextmanager
def _actor_group(
    worker_class: Callable[..., Worker],
    arguments: tuple[Any, ...],
    resources: PoolResources,
    max_attempts: int,
    reads: Mapping[str, Iterable[str]],
    writes: Mapping[str, str],
) -> Iterator[_ActorGroup]:
    """Provide an empty group whose actors check the paths before they construct a worker, and stop it afterwards."""
    if not resources.is_cluster:
        reads, writes = {}, {}
    with marked_folders(writes) as marked:
        paths = [*marked, *(path for role, uris in reads.items() for path in read_paths(role, uris))]
        actors = _ActorGroup(_checked_worker, (paths, worker_class, arguments), resources, max_attempts)
        try:
            yield actors
        finally:
            actors.stop()


def _checked_worker(paths: Sequence[SharedPath], new: Callable[..., Worker], arguments: tuple[Any, ...]) -> Worker:
    require_visible(paths)
    return new(*arguments)


class _ActorGroup:
    """The actors of a pool. ``starting`` maps each unfinished ``start`` call to its pending or initialising actor."""

    def __init__(
        self, worker_class: Callable[..., Worker], arguments: tuple[Any, ...], share: PoolResources, max_attempts: int
    ) -> None:
        # Passed with every call, because Ray warns about stored constructor arguments of a restartable actor. The list
        # keeps Ray from fetching the object for each call.
        self.job = [ray.put((worker_class, arguments))]
        self._share, self._max_attempts = share, max_attempts
        self._reported: set[str] = set()
        self._actors: list[ActorHandle] = []
        self.starting: dict[ray.ObjectRef, ActorHandle] = {}

    def _new(self) -> ActorHandle:
        """Create an actor. Those with a GPU come first, so that the others cannot take the CPUs beside the GPUs."""
        share = self._share
        is_without_gpu = share.num_actors - share.num_without_gpu <= len(self._actors) < share.num_actors
        options = {
            "num_cpus": share.num_cpus,
            "num_gpus": share.num_gpus,
            "memory": share.memory or None,
            "scheduling_strategy": "SPREAD",  # Ray's default fills half of a node before it takes the next
            "max_restarts": -1,
            "max_task_retries": self._max_attempts - 1,
            "enable_task_events": False,  # Ray's head would keep 3 kB for each item
        }
        actor: ActorHandle = ray.remote(_Actor).options(**options | (_WITHOUT_GPU if is_without_gpu else {})).remote()
        return actor

    def require_start(self, reference: ray.ObjectRef) -> None:
        """Raise the error of a ``start`` call, or report the actor's unusable GPU; the driver shows no actor's log."""
        problem = _start_result(reference)
        if problem and self._share.requires_gpu:
            raise ConfigError(f"GWM_DEVICE=cuda, but {problem}; use auto or cpu")
        if problem and problem not in self._reported:
            self._reported.add(problem)
            logger.warning("%s; that node computes on its CPUs", problem)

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
    """Like ``ray_session``, but start no Ray if ``ingest_actors=0`` keeps the work in this process."""
    # A worker sets the number of threads, which must not outlast the block in this process.
    with limited_threads(1) if settings.ingest_actors == 0 else ray_session(settings):
        yield


class _Actor:
    """Hosts a worker in a Ray actor. ``start`` constructs it, since Ray hides the type of an error in ``__init__``."""

    _worker: Worker | None = None

    def start(self, job: list[ray.ObjectRef]) -> str | None:
        """Construct the worker, and return why it cannot use the GPU that it was given."""
        self._construct(job)
        return gpu_problem_of_worker() if ray.get_gpu_ids() else None

    def run(self, job: list[ray.ObjectRef], item: object) -> object:
        return self._construct(job).run(item)  # constructs the worker again if Ray has restarted the process

    def _construct(self, job: list[ray.ObjectRef]) -> Worker:
        if self._worker is None:
            worker_class, arguments = ray.get(job[0])
            self._worker = worker_class(*arguments)
        return self._worker


def _start_result(reference: ray.ObjectRef) -> str | None:
    try:
        problem: str | None = ray.get(reference)
    except RayTaskError as error:
        raise _cause(error) from error
    except RayError as error:
        reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
        raise ServiceError(
            f"processes died before their first item ({reason}); check for a lack of memory, and see Ray's logs in "
            "/tmp/ray/session_latest/logs"
        ) from error
    return problem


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
