"""The Ray actors of a pool: assigns them its items, replaces broken ones, and yields to other jobs.

A crash or an unexpected exception may be the fault of the item or of the actor. The item is therefore tried again, if
possible on an actor whose last item succeeded. Ray's own retries would all go to the same actor, and fail within
milliseconds if its node is lost.
"""

from __future__ import annotations

import logging
import re
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic, Literal, Protocol, TypeVar

import ray
from ray.actor import ActorHandle
from ray.exceptions import RayError, RayTaskError

from tasks.base.errors import ConfigError, DeviceError, GwmError, ServiceError
from tasks.compute.allocation import gpu_problem_of_worker
from tasks.compute.contention import (
    TRAINING,
    Claim,
    actor_name,
    choose_yielding,
    describe_claims,
    num_fitting,
    read_claims,
    read_nodes,
    read_precedence,
)
from tasks.compute.shares import Node, PoolResources
from tasks.storage.retries import keep_transience

logger = logging.getLogger(__name__)

_WITHOUT_GPU = {"num_gpus": 0, "runtime_env": {"env_vars": {"CUDA_VISIBLE_DEVICES": ""}}}
"""Options of an actor. Ray does not hide a node's GPUs from an actor that reserves none."""

_CUDA_ERROR = re.compile(r"CUDA (driver )?error|CU(BLAS|DNN|FFT|SOLVER)_")
"""After such an error, CUDA works again only in a new process."""

Item = TypeVar("Item")

MAX_ATTEMPTS = 2
"""Tries per item after a crash, or an exception that is no GwmError."""

POLL_SECONDS = 3.0
"""How often a pool looks at the other jobs."""

_MAX_FAILURES = 3  # in a row, before an actor is replaced


class Worker(Protocol):
    """The object that does a pool's work. It is constructed once per process, and called once per item."""

    def run(self, item: Any, /) -> Any:
        """Process one item. The item and the result are sent between processes, so keep both small."""
        ...


@dataclass(eq=False)
class Actor:
    """The driver's record of an actor.

    Attributes:
        place: Its node and GPU in words, once it has started; ``node_id`` likewise.
        num_failures: Consecutive items that it failed on with an unexpected error.
    """

    handle: ActorHandle
    has_gpu: bool
    place: str = ""
    node_id: str = ""
    num_failures: int = 0


class ActorGroup:
    """The live actors of a pool. ``starting`` maps each unfinished ``start`` call to its actor."""

    def __init__(self, factory: Callable[[], Worker], share: PoolResources, max_attempts: int) -> None:
        self._factory = [ray.put(factory)]  # in a list, so that ``start`` unpickles it and raises the errors of that
        self._share = share
        self._max_failed_starts = max_attempts * share.num_actors
        self._num_failed_starts = 0  # in a row
        self._reported: set[str] = set()
        self.max_with_gpu: int | None = None
        """Set while other jobs hold GPUs."""
        self.alive: set[Actor] = set()
        self.starting: dict[ray.ObjectRef, Actor] = {}

    def add(self) -> None:
        """Create an actor. Those with a GPU come first, so that the others cannot take the CPUs beside the GPUs."""
        share = self._share
        lacks_gpus = self._num_with_gpu < share.num_actors - share.num_without_gpu
        has_gpu = lacks_gpus or (len(self.alive) >= share.num_actors and not share.grows_on_cpus)
        has_gpu = has_gpu and (self.max_with_gpu is None or self._num_with_gpu < self.max_with_gpu)
        actor = Actor(self._new(has_gpu), has_gpu)
        self.alive.add(actor)
        self.starting[actor.handle.start.remote(self._factory)] = actor

    def surplus_with_gpu(self, idle: Sequence[Actor]) -> list[Actor]:
        """Return the actors beyond ``max_with_gpu`` that have no item."""
        count = 0 if self.max_with_gpu is None else max(0, self._num_with_gpu - self.max_with_gpu)
        return [actor for actor in (*reversed(self.starting.values()), *idle) if actor.has_gpu][:count]

    @property
    def _num_with_gpu(self) -> int:
        return sum(actor.has_gpu for actor in self.alive)

    def _new(self, has_gpu: bool) -> ActorHandle:
        share = self._share
        options = {
            "name": actor_name(share.purpose, is_background=share.is_background),
            "num_cpus": share.num_cpus,
            "num_gpus": share.num_gpus,
            "memory": share.memory or None,
            "scheduling_strategy": "SPREAD",  # Ray's default fills half of a node before it takes the next
            "enable_task_events": False,  # Ray's head would keep 3 kB for each item
        }
        handle: ActorHandle = ray.remote(_Host).options(**options | ({} if has_gpu else _WITHOUT_GPU)).remote()
        return handle

    def finish_start(self, call: ray.ObjectRef) -> Actor | None:
        """Return the actor of a finished ``start`` call, or raise its error; None if it died, as with a lost node."""
        actor = self.starting.pop(call)
        try:
            actor.node_id, actor.place, problem = ray.get(call)
        except RayTaskError as error:
            raise cause_of(error) from error
        except RayError as error:
            self.stop(actor)
            self._num_failed_starts += 1
            if self._num_failed_starts < self._max_failed_starts:
                return None
            reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
            raise ServiceError(
                f"processes died before their first item ({reason}); check for a lack of memory, and see Ray's logs in "
                "/tmp/ray/session_latest/logs"
            ) from error
        self._num_failed_starts = 0
        if problem and self._share.requires_gpu:
            raise ConfigError(f"GWM_DEVICE=cuda, but {problem}; use auto or cpu")
        if problem and problem not in self._reported:
            self._reported.add(problem)
            logger.warning("%s; that node computes on its CPUs", problem)
        return actor

    def claim_of(self, actor: Actor) -> Claim:
        """Return the resources that a started actor holds."""
        share = self._share
        return Claim(
            job_id=ray.get_runtime_context().get_job_id(),
            purpose=share.purpose,
            resources={"CPU": share.num_cpus, "GPU": share.num_gpus * actor.has_gpu, "memory": share.memory},
            is_background=share.is_background,
            node_id=actor.node_id,
        )

    def send(self, actor: Actor, item: object) -> ray.ObjectRef:
        """Start work on an item."""
        call: ray.ObjectRef = actor.handle.run.remote(item)
        return call

    def stop(self, *actors: Actor) -> None:
        """Stop actors, whatever they are doing, which frees their resources."""
        for actor in actors:
            self.alive.discard(actor)
            with suppress(RayError):
                ray.kill(actor.handle)
        self.starting = {call: actor for call, actor in self.starting.items() if actor in self.alive}


def cause_of(error: RayTaskError) -> BaseException:
    """Return the exception that an actor raised."""
    return error.cause if isinstance(error.cause, BaseException) else error


class _Host:
    """Hosts a worker in a Ray actor. ``start`` constructs it, since Ray hides the type of an error in ``__init__``."""

    def start(self, factory: list[ray.ObjectRef]) -> tuple[str, str, str | None]:
        """Construct the worker. Return its node's id, its place, and why it cannot use the GPU that it was given."""
        with keep_transience():
            self._worker: Worker = ray.get(factory[0])()
        gpus = ray.get_gpu_ids()
        node = f"node {ray.util.get_node_ip_address()}"
        node_id = ray.get_runtime_context().get_node_id()
        return (node_id, f"GPU {gpus[0]} of {node}", gpu_problem_of_worker()) if gpus else (node_id, node, None)

    def run(self, item: object) -> object:
        try:
            with keep_transience():
                return self._worker.run(item)
        except RuntimeError as error:
            if isinstance(error, GwmError) or not _CUDA_ERROR.search(str(error)):
                raise
            raise DeviceError(str(error).splitlines()[0]) from error


@dataclass(frozen=True, kw_only=True)
class PoolResult(Generic[Item]):
    """The result of one item.

    ``status`` is ``done`` (see ``value``), ``raised`` (see ``error``), or ``died`` if the process crashed in the last
    of ``attempts`` tries.
    """

    item: Item
    status: Literal["done", "raised", "died"]
    attempts: int = 1
    value: Any = None
    error: BaseException | None = None


@dataclass(frozen=True)
class _Assignment(Generic[Item]):
    actor: Actor
    item: Item
    attempt: int


class Scheduler(Generic[Item]):
    """The state of a running pool. Its caller fills ``queue``, and alternates ``assign`` and ``collect``."""

    def __init__(self, actors: ActorGroup, share: PoolResources) -> None:
        self.queue = deque[Item]()
        self._retries = deque[tuple[Item, int]]()  # with the number of the next attempt
        self._actors = actors
        self._share = share
        self._idle: list[Actor] = []
        self._busy: dict[ray.ObjectRef, _Assignment[Item]] = {}  # oldest first
        self._failed_places: set[str] = set()
        self._next_poll = 0.0
        self._is_contended = False

    @property
    def has_work(self) -> bool:
        """Whether an item has no result yet."""
        return bool(self.queue or self._retries or self._busy)

    def assign(self, is_wanted: Callable[[Item], bool] = lambda item: True) -> None:
        """Give items to idle actors, and request the actors that the remaining items need."""
        if time.monotonic() >= self._next_poll:
            self._look_at_others()
        self._stop(self._actors.surplus_with_gpu(self._idle))
        for actor in list(self._idle):
            while self.queue and not is_wanted(self.queue[0]):
                self.queue.popleft()
            if self._retries and self._may_retry(actor):
                work = _Assignment(actor, *self._retries.popleft())
            elif self.queue:
                work = _Assignment(actor, self.queue.popleft(), attempt=1)
            else:
                continue
            self._idle.remove(actor)
            self._busy[self._actors.send(actor, work.item)] = work
        if not self._is_contended:
            num_started = len(self._busy) + len(self._idle)
            num_wanted = max(0, self._share.num_actors - num_started) + self._share.num_waiting
            for _ in range(min(num_wanted, len(self.queue) + len(self._retries)) - len(self._actors.starting)):
                self._actors.add()

    def release_unused(self) -> None:
        """If no item waits, stop the actors that have none, also those that are still starting."""
        if not (self.queue or self._retries):
            self._stop([*self._actors.starting.values(), *self._idle])

    def collect(self) -> list[PoolResult[Item]]:
        """Wait up to ``POLL_SECONDS`` for actors to start or to finish, and return the final results."""
        calls = [*self._busy, *self._actors.starting]
        if not calls:
            time.sleep(POLL_SECONDS if self._is_contended else 0)
            return []
        first, _ = ray.wait(calls, num_returns=1, timeout=POLL_SECONDS)
        results: list[PoolResult[Item]] = []
        for call in ray.wait(calls, num_returns=len(calls), timeout=0)[0] or first:  # one wait per call would be slow
            if call in self._busy:
                results += filter(None, [self._finish(call)])
            elif actor := self._actors.finish_start(call):
                actor.num_failures = int(actor.place in self._failed_places)  # it may have the same broken GPU
                self._idle.append(actor)
        return results

    def _may_retry(self, actor: Actor) -> bool:
        if not actor.num_failures:
            return True
        started = (*self._idle, *(each.actor for each in self._busy.values()))
        return not self.queue and all(other.num_failures for other in started)

    def _finish(self, call: ray.ObjectRef) -> PoolResult[Item] | None:
        """Return the result of a finished call, or None if its item is tried again."""
        work = self._busy.pop(call)
        result = _result(call, work)
        is_unexpected = result.error is not None and not isinstance(result.error, GwmError)
        is_retried = is_unexpected and work.attempt < MAX_ATTEMPTS
        if result.status == "died":
            self._actors.stop(work.actor)
        elif result.error is None:
            work.actor.num_failures = 0
        elif is_retried or isinstance(result.error, DeviceError):
            self._count_failure(work.actor, result.error)
        if work.actor in self._actors.alive:
            self._idle.append(work.actor)
        if is_retried:
            self._retries.append((work.item, work.attempt + 1))
        return None if is_retried else result

    def _count_failure(self, actor: Actor, error: BaseException) -> None:
        actor.num_failures += 1
        if isinstance(error, DeviceError) or actor.num_failures >= _MAX_FAILURES:
            if actor.place not in self._failed_places:
                logger.warning("replacing a worker on %s, and giving its work to others: %r", actor.place, error)
            self._failed_places.add(actor.place)
            self._actors.stop(actor)

    def _look_at_others(self) -> None:
        share = self._share
        self._next_poll = time.monotonic() + POLL_SECONDS
        if share.is_cluster and share.num_gpus and not share.requires_gpu:
            nodes = read_nodes()
            count = _gpus_for_pool(share, nodes, self._claims_of_others(), read_precedence())
            is_limited = count < sum(node.get("GPU", 0) for node in nodes.values())
            self._actors.max_with_gpu = count * int(1 / share.num_gpus) if is_limited else None
        if share.is_background:
            self._yield_to_others()

    def _claims_of_others(self) -> list[Claim]:
        pool = ray.get_runtime_context().get_job_id(), self._share.purpose
        return [claim for claim in read_claims(pending=False) if (claim.job_id, claim.purpose) != pool]

    def _yield_to_others(self) -> None:
        """Stop the actors whose resources pending jobs lack: first unused ones, then those with the newest items."""
        pending = read_precedence()
        self._is_contended = bool(pending)
        if not pending:
            return
        self._actors.stop(*self._actors.starting.values())
        actors = [*self._idle, *(work.actor for work in reversed(self._busy.values()))]
        own = [self._actors.claim_of(actor) for actor in actors]
        others = self._claims_of_others()
        yielding = [actors[number] for number in choose_yielding(pending, read_nodes(), others, own)]
        if yielding:
            logger.warning("%s yields to %s, and continues afterwards", self._share.purpose, describe_claims(pending))
        self._stop(yielding)
        for call in [call for call, work in reversed(self._busy.items()) if work.actor in yielding]:
            self.queue.appendleft(self._busy.pop(call).item)

    def _stop(self, actors: Sequence[Actor]) -> None:
        self._actors.stop(*actors)
        self._idle = [actor for actor in self._idle if actor not in actors]


def _gpus_for_pool(
    share: PoolResources, nodes: Mapping[str, Node], others: Sequence[Claim], pending: Sequence[Claim]
) -> int:
    """Return how many GPUs of a shared cluster a pool may use; its other actors compute on CPUs.

    ``others`` are the granted claims of other jobs, and ``pending`` the claims with precedence.
    A pool that is mostly CPU work waits for no GPU, and also leaves them to a training that is about to start. One that
    fills its GPUs waits for other pools, but not for a training, which may take days.
    """
    holders = [claim for claim in others if claim.purpose == TRAINING]
    wanted = 0.0
    if share.grows_on_cpus:
        holders = [claim for claim in others if share.is_background or not claim.is_background]
        wanted = sum(claim.resources.get("GPU", 0) for claim in pending if claim.purpose == TRAINING)
    held = {name: [claim for claim in holders if claim.node_id == name] for name in nodes}
    return max(0, sum(num_fitting({"GPU": 1}, nodes[name], held[name]) for name in nodes) - round(wanted))


def _result(call: ray.ObjectRef, work: _Assignment[Item]) -> PoolResult[Item]:
    try:
        return PoolResult(item=work.item, status="done", attempts=work.attempt, value=ray.get(call))
    except RayTaskError as error:
        return PoolResult(item=work.item, status="raised", attempts=work.attempt, error=cause_of(error))
    except RayError as error:
        return PoolResult(item=work.item, status="died", attempts=work.attempt, error=error)
