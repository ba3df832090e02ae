"""Assigns the items of a pool to its actors, replaces broken actors, and yields to other jobs.

A crash or an unexpected exception may be the fault of the item or of the actor. The item is therefore tried again, if
possible on an actor whose last item succeeded. Ray's own retries would all go to the same actor, and fail within
milliseconds if its node is lost.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

import ray
from ray.exceptions import RayError, RayTaskError

from tasks.compute._actors import Actor, ActorGroup, cause_of
from tasks.compute.contention import describe_claims, read_precedence
from tasks.compute.shares import PoolResources
from tasks.errors import DeviceError, GwmError

Item = TypeVar("Item")

logger = logging.getLogger(__name__)

POLL_SECONDS = 3.0
"""How often background work looks for pending jobs."""

_MAX_FAILURES = 3  # in a row, before an actor is replaced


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

    def __init__(self, actors: ActorGroup, share: PoolResources, max_attempts: int) -> None:
        self.queue = deque[Item]()
        self._retries = deque[tuple[Item, int]]()  # with the number of the next attempt
        self._actors = actors
        self._share = share
        self._max_attempts = max_attempts
        self._idle: list[Actor] = []
        self._busy: dict[ray.ObjectRef, _Assignment[Item]] = {}  # oldest first
        self._failed_places: set[str] = set()
        self._next_poll = 0.0
        self._num_contended_polls = 0

    @property
    def has_work(self) -> bool:
        """Whether an item has no result yet."""
        return bool(self.queue or self._retries or self._busy)

    def assign(self, is_wanted: Callable[[Item], bool] = lambda item: True) -> None:
        """Give items to idle actors, and request the actors that the remaining items need."""
        if self._share.is_background and time.monotonic() >= self._next_poll:
            self._yield_to_others()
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
        if not self._num_contended_polls:
            num_started = len(self._busy) + len(self._idle)
            num_wanted = max(0, self._share.num_actors - num_started) + self._share.num_waiting
            for _ in range(min(num_wanted, len(self.queue) + len(self._retries)) - len(self._actors.starting)):
                self._actors.add()

    def release_unused(self) -> None:
        """If no item waits, stop the actors that have none, also those that are still starting."""
        if not (self.queue or self._retries):
            self._stop_unused()

    def collect(self) -> list[PoolResult[Item]]:
        """Wait up to ``POLL_SECONDS`` for actors to start or to finish, and return the final results."""
        calls = [*self._busy, *self._actors.starting]
        if not calls:
            time.sleep(POLL_SECONDS if self._num_contended_polls else 0)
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
        is_retried = is_unexpected and work.attempt < self._max_attempts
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

    def _yield_to_others(self) -> None:
        """Stop actors while other jobs are pending: the unused ones, then ever more of those with the newest items."""
        claims = read_precedence()
        self._next_poll = time.monotonic() + POLL_SECONDS
        if not claims:
            self._num_contended_polls = 0
            return
        self._num_contended_polls += 1
        if self._num_contended_polls == 1:  # an actor is also pending for the moment in which its process starts
            self._actors.stop(*self._actors.starting.values())
            return
        if self._num_contended_polls == 2:
            logger.warning("%s yields to %s, and continues afterwards", self._share.purpose, describe_claims(claims))
        self._stop_unused()
        for _ in range(min(len(self._busy), len(claims) << (self._num_contended_polls - 2))):
            _, work = self._busy.popitem()
            self._actors.stop(work.actor)
            self.queue.appendleft(work.item)

    def _stop_unused(self) -> None:
        self._actors.stop(*self._actors.starting.values(), *self._idle)
        self._idle.clear()


def _result(call: ray.ObjectRef, work: _Assignment[Item]) -> PoolResult[Item]:
    try:
        return PoolResult(item=work.item, status="done", attempts=work.attempt, value=ray.get(call))
    except RayTaskError as error:
        return PoolResult(item=work.item, status="raised", attempts=work.attempt, error=cause_of(error))
    except RayError as error:
        return PoolResult(item=work.item, status="died", attempts=work.attempt, error=error)
