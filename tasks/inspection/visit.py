"""Maps a function over the items of a dataset on a few threads, reporting progress."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from model.threads import mapped

Item = TypeVar("Item")
Result = TypeVar("Result")

Progress = Callable[[int, int, str], None]
"""Called with the number of finished items, the total, and the name of the last finished item."""

_THREADS = 4  # they wait for storage most of the time


def visit(
    function: Callable[[Item], Result], items: Sequence[Item], on_progress: Progress, name: Callable[[Item], str]
) -> Iterator[Result]:
    """Yield ``function(item)`` for each item, in order; ``name`` labels an item in progress reports."""
    for number, result in enumerate(mapped(function, items, _THREADS)):
        on_progress(number + 1, len(items), name(items[number]))
        yield result


def no_progress(done: int, total: int, note: str) -> None:
    """Report nothing."""
