"""Loops over arrays, compiled to machine code by numba."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any, TypeVar, cast

_Function = TypeVar("_Function", bound=Callable[..., Any])


def compiled(function: _Function) -> _Function:
    """Compile on the first call, which takes seconds, and cache the result beside the source.

    Compiled functions release the GIL, so threads run them in parallel.
    """
    return cast("_Function", _Compiled(function))


class _Compiled:
    """Imports numba on the first call: the import takes 60 MB, and many commands never need it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function

    def __call__(self, *arguments: Any) -> Any:
        return self._dispatcher(*arguments)

    @property
    def _numba_type_(self) -> Any:
        """Lets one compiled function call another."""
        return self._dispatcher._numba_type_

    @cached_property
    def _dispatcher(self) -> Any:
        import numba

        options: dict[str, Any] = {"nogil": True, "error_model": "numpy"}
        try:
            return numba.njit(cache=True, **options)(self._function)
        except RuntimeError:  # numba finds no writable folder for its cache, as in a read-only image
            return numba.njit(**options)(self._function)
