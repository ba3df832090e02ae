"""How long work reports its progress."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol, TypeVar

from model.threads import mapped

Item = TypeVar("Item")
Result = TypeVar("Result")

_THREADS = 4  # they wait for storage most of the time


class OnProgress(Protocol):
    """Is told how many units of some work are finished."""

    def __call__(self, done: int, total: int, note: str = "", /) -> None:
        """``note`` names the present item, or the speed."""


def no_progress(done: int, total: int, note: str = "") -> None:
    """Report nothing."""


def visit(
    function: Callable[[Item], Result], items: Sequence[Item], on_progress: OnProgress, name: Callable[[Item], str]
) -> Iterator[Result]:
    """Yield ``function(item)`` for each item in order, from a few threads; ``name`` labels an item in the reports."""
    for number, result in enumerate(mapped(function, items, _THREADS)):
        on_progress(number + 1, len(items), name(items[number]))
        yield result
