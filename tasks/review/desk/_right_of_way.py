"""Who answers a person goes first, and the work on the rest of a clip waits.

A lower priority is not enough: a thread that was put aside may hold Python's lock, or that of the memory.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_NICENESS = 10


class RightOfWay:
    """Any number of threads take it; those that give way wait until none has it."""

    def __init__(self) -> None:
        self._changed, self._num_taken, self._until = threading.Condition(), 0, 0.0

    @contextmanager
    def taken(self, seconds_after: float = 0.0) -> Iterator[None]:
        """Have the processor for a block, and for a while after it."""
        with self._changed:
            self._num_taken += 1
        try:
            yield
        finally:
            with self._changed:
                self._num_taken -= 1
                self._until = max(self._until, time.monotonic() + seconds_after)
                self._changed.notify_all()

    def give(self) -> None:
        """Wait for those who have it. Call it often, and without holding a lock."""
        with self._changed:
            while (left := self._until - time.monotonic()) > 0 or self._num_taken:
                self._changed.wait(left if left > 0 else None)


RIGHT_OF_WAY = RightOfWay()
"""Of this process, whose clips share the processor."""


def step_back() -> None:
    """Let this thread, and the processes that it starts, wait for the browser, where Linux can do so."""
    with suppress(OSError, AttributeError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _NICENESS)
