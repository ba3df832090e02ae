"""Thread pipelines over long sequences that hold only a few items in memory.

Decoders, encoders, OpenCV and torch release the GIL, so these threads run in parallel.
"""

from __future__ import annotations

import ctypes
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any, TypeVar

Item = TypeVar("Item")
Result = TypeVar("Result")
_END = object()


def mapped(
    function: Callable[[Item], Result],
    items: Iterable[Item],
    num_threads: int,
    *,
    serial_torch: bool = False,
    num_queued: int = 0,
) -> Iterator[Result]:
    """Yield ``function(item)`` for every item, in order.

    Unlike ``Executor.map`` it takes an item only when a thread is free for it, so ``items`` may be long or large.
    ``num_queued`` further items wait for a thread, which keeps all threads busy while the caller handles a result.
    With ``serial_torch``, torch starts no further threads within a call, which suits small operations.
    """
    if num_threads == 1:
        yield from map(function, items)
        return
    running: deque[Future[Result]] = deque()
    with ThreadPoolExecutor(num_threads, initializer=use_serial_torch if serial_torch else None) as pool:
        for item in items:
            running.append(pool.submit(function, item))
            if len(running) == num_threads + num_queued:
                yield running.popleft().result()
        while running:
            yield running.popleft().result()


def use_serial_torch() -> None:
    """Limit OpenMP to one thread for the calling thread; ``torch.set_num_threads`` would affect new threads too."""
    import torch

    torch.get_num_threads()  # torch's first call in a thread sets OpenMP's limit
    if (set_limit := getattr(ctypes.CDLL(None), "omp_set_num_threads", None)) is not None:
        set_limit(1)


@contextmanager
def prefetched(source: Iterable[Item], depth: int = 1) -> Iterator[Iterator[Item]]:
    """Return an iterator over ``source`` that a background thread keeps up to ``depth`` items ahead.

    An exception of the source is raised in place of its item. Leaving the block waits for the item in progress and
    closes the source.
    """
    items = iter(source)
    thread = ThreadPoolExecutor(1, "prefetch")
    waiting: deque[Future[Any]] = deque(thread.submit(next, items, _END) for _ in range(depth))

    def ahead() -> Iterator[Item]:
        while True:
            item = [waiting.popleft().result()]
            if item[0] is _END:
                return
            waiting.append(thread.submit(next, items, _END))
            yield item.pop()  # a variable would keep the item alive while the consumer works

    try:
        yield ahead()
    finally:
        thread.shutdown(cancel_futures=True)
        if isinstance(items, Generator):
            items.close()
