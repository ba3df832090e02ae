"""Interleaved timing (A B A B), so that changes in machine speed affect all candidates alike; and peak memory."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

import psutil


def best_seconds(
    candidates: Mapping[str, Callable[[], object]], *, rounds: int, clock: Callable[[], float] = time.perf_counter
) -> dict[str, float]:
    """Run every candidate once to warm up, then ``rounds`` times in turn; return each one's best time in seconds.

    clock: use ``time.process_time`` for one thread that never waits, on a machine that others use too.
    """
    best = dict.fromkeys(candidates, float("inf"))
    for measured in range(rounds + 1):
        for name, run in candidates.items():
            started = clock()
            run()
            if measured:
                best[name] = min(best[name], clock() - started)
    return best


def print_ratios(title: str, seconds: Mapping[str, float], *, peer: str) -> None:
    """Print one line per candidate: milliseconds and how many times faster than ``peer``."""
    print(title)
    for name, value in seconds.items():
        print(f"  {name:<46} {value * 1e3:10.3f} ms   {seconds[peer] / value:8.1f} x")


@contextmanager
def peak_memory() -> Iterator[list[int]]:
    """Yield the peak total resident memory of this process and its children, sampled ten times a second."""
    peak = [0]
    ended = threading.Event()

    def look() -> None:
        while not ended.wait(0.1):
            total = 0
            for process in (psutil.Process(), *psutil.Process().children(recursive=True)):
                try:
                    total += process.memory_info().rss
                except psutil.NoSuchProcess:
                    continue
            peak[0] = max(peak[0], total)

    watcher = threading.Thread(target=look)
    watcher.start()
    try:
        yield peak
    finally:
        ended.set()
        watcher.join()
