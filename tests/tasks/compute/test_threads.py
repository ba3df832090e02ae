"""Items that another thread makes in advance: their order, their number, their errors, and the end of the thread."""

from __future__ import annotations

import gc
import os
import signal
import threading
import weakref
from collections.abc import Iterator

import pytest

from model.threads import mapped, prefetched
from tests.tasks.compute.test_pool import wait_until


class Item:
    def __init__(self, number: int) -> None:
        self.number = number


class Source:
    """Counts the items that it made and those that are in memory."""

    def __init__(self, length: int, *, fails_at: int | None = None) -> None:
        self.length = length
        self.fails_at = fails_at
        self.made = self.alive = self.most = 0
        self.closed = False

    def __iter__(self) -> Iterator[Item]:
        try:
            for number in range(self.length):
                if number == self.fails_at:
                    raise OSError(f"item {number} is broken")
                yield self._make(number)
        finally:
            self.closed = True

    def _make(self, number: int) -> Item:
        item = Item(number)
        weakref.finalize(item, self._freed)
        self.made = self.made + 1
        self.alive = self.alive + 1
        self.most = max(self.most, self.alive)
        return item

    def _freed(self) -> None:
        self.alive -= 1


def has_ended(source: Source) -> bool:
    return source.closed and not any(thread.name.startswith("prefetch") for thread in threading.enumerate())


@pytest.mark.parametrize("depth", [1, 3])
def test_items_come_in_order_and_few_are_in_memory(depth: int) -> None:
    source = Source(50)
    with prefetched(source, depth) as items:
        wait_until(lambda: source.made == depth)
        assert [next(items).number for _ in range(10)] == list(range(10))
        gc.collect()
        wait_until(lambda: source.alive <= depth)
        assert [next(items).number for _ in range(40)] == list(range(10, 50))  # a loop would keep the item before
        assert next(items, None) is None
    assert source.most <= depth + 1  # one more is the consumer's
    assert has_ended(source)


def test_items_are_made_while_the_consumer_works() -> None:
    both_at_work = threading.Barrier(2, timeout=240)

    def source() -> Iterator[int]:
        yield 0
        both_at_work.wait()
        yield 1

    with prefetched(source()) as items:
        assert next(items) == 0
        both_at_work.wait()  # breaks unless the source runs meanwhile
        assert next(items) == 1


def test_an_error_comes_in_place_of_its_item_through_all_stages() -> None:
    source = Source(9, fails_at=3)
    seen = []

    def stage() -> Iterator[int]:
        with prefetched(source, 4) as items:
            yield from (item.number for item in items)

    with pytest.raises(OSError, match="item 3 is broken") as caught, prefetched(stage()) as numbers:
        seen.extend(numbers)
    assert seen == [0, 1, 2]
    assert "__iter__" in [entry.name for entry in caught.traceback]  # the traceback shows its origin
    assert has_ended(source)


def test_a_consumer_that_stops_early_closes_all_stages() -> None:
    source = Source(1000)

    def stage() -> Iterator[int]:
        with prefetched(source, 2) as items:
            yield from (item.number for item in items)

    with prefetched(stage()) as numbers:
        next(numbers)
    assert source.made <= 6
    assert has_ended(source)


def test_an_interrupt_reaches_a_consumer_that_waits() -> None:
    """Ctrl-C comes while an item is being made: the consumer gets it, then waits for that item only."""
    waiting = threading.Event()
    interrupted = threading.Event()
    closed = threading.Event()

    def interrupt_once(*_: object) -> None:
        if not interrupted.is_set():
            interrupted.set()
            raise KeyboardInterrupt

    def source() -> Iterator[int]:
        try:
            waiting.wait(timeout=240)
            while not interrupted.wait(timeout=0.2):  # a signal just before the consumer begins to wait is not seen
                os.kill(os.getpid(), signal.SIGINT)
            yield from range(2)
        finally:
            closed.set()

    def consume() -> None:
        with prefetched(source()) as items:
            waiting.set()
            list(items)

    # the shell that started the tests, or an earlier test, may have left another handler
    before = signal.signal(signal.SIGINT, interrupt_once)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
    try:
        with pytest.raises(KeyboardInterrupt):
            consume()
    finally:
        signal.signal(signal.SIGINT, before)
    assert closed.is_set()


def test_mapped_results_come_in_order_and_few_items_are_taken() -> None:
    taken: list[int] = []
    results = mapped(lambda number: number**2, (taken.append(number) or number for number in range(50)), 3)
    assert next(results) == 0
    assert len(taken) <= 4
    assert list(results) == [number**2 for number in range(1, 50)]


def test_a_queued_item_starts_while_an_earlier_one_is_still_running() -> None:
    first_and_last = threading.Barrier(2, timeout=30)

    def work(number: int) -> int:
        if number != 1:
            first_and_last.wait()
        return number

    assert list(mapped(work, range(3), 2, num_queued=1)) == [0, 1, 2]
