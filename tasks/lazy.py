"""Exports of a package that are imported on first use, so that commands which only read start without torch."""

from __future__ import annotations

from collections.abc import Callable, Collection
from importlib import import_module
from typing import Any


def lazy_exports(package: str, exports: Collection[str], *modules: str) -> Callable[[str], Any]:
    """Return a package's ``__getattr__``, which takes an export from the first of its ``modules`` that has it."""

    def find(name: str) -> Any:
        for module in modules if name in exports else ():
            if hasattr(loaded := import_module(module, package), name):
                return getattr(loaded, name)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return find
