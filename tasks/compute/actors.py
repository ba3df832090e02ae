"""The Ray actors of a pool: creates them, sends them items, and reads their answers."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol

import ray
from ray.actor import ActorHandle
from ray.exceptions import RayError, RayTaskError

from tasks.base.errors import ConfigError, DeviceError, GwmError, ServiceError
from tasks.compute.contention import Claim, actor_name
from tasks.compute.devices import gpu_problem_of_worker
from tasks.compute.shares import PoolResources
from tasks.storage.retries import keep_transience

logger = logging.getLogger(__name__)

_WITHOUT_GPU = {"num_gpus": 0, "runtime_env": {"env_vars": {"CUDA_VISIBLE_DEVICES": ""}}}
"""Options of an actor. Ray does not hide a node's GPUs from an actor that reserves none."""

_CUDA_ERROR = re.compile(r"CUDA (driver )?error|CU(BLAS|DNN|FFT|SOLVER)_")
"""After such an error, CUDA works again only in a new process."""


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
