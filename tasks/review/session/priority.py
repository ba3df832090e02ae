"""Give interactive requests priority: background threads pause while a click is being answered.

A lower scheduling priority is not enough, because a descheduled thread may hold the GIL or the allocator's lock.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_NICENESS = 10


class Priority:
    """Any number of threads can hold priority; background threads wait until none does."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._num_holders = 0
        self._held_until = 0.0

    @contextmanager
    def held(self, seconds_after: float = 0.0) -> Iterator[None]:
        """Pause background work during the block and for ``seconds_after`` it."""
        with self._changed:
            self._num_holders += 1
        try:
            yield
        finally:
            with self._changed:
                self._num_holders -= 1
                self._held_until = max(self._held_until, time.monotonic() + seconds_after)
                self._changed.notify_all()

    def wait(self) -> None:
        """Block while priority is held. Background threads call this often, and never while holding a lock."""
        with self._changed:
            while (remaining := self._held_until - time.monotonic()) > 0 or self._num_holders:
                self._changed.wait(remaining if remaining > 0 else None)


PRIORITY = Priority()
"""One per process, since all clips share the CPU."""


def lower_thread_priority() -> None:
    """On Linux, raise the niceness of this thread and its child processes, so that the browser stays responsive."""
    with suppress(OSError, AttributeError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _NICENESS)
