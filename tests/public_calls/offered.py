"""Lists the public calls of a source tree: the syntax says which names are public, the import what they are.

A name is public if neither it nor its module has a leading underscore, and the module defines or exports it. Members
count with their class, also inherited ones. ``python -m tests.public_calls.offered ROOT FILE`` lists another checkout.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import sys
from collections.abc import Iterable, Iterator
from enum import Enum
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

from tests.architecture import LAYERS
from tests.public_calls.calls import Call, format_calls, format_parameters

_OPERATORS = {"__call__", "__contains__", "__enter__", "__exit__", "__getitem__", "__iter__", "__len__"}
_UNKNOWN = object()


def offered_calls(root: Path) -> Iterator[Call]:
    """Yield the calls of the packages in ``root``, which must be the ones that Python imports."""
    for file in sorted(file for package in LAYERS for file in (root / package).rglob("*.py")):
        module = ".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
        if module.startswith("_") or "._" in module:
            continue
        yield Call(module)
        for name in _public_names(module):
            value = look_up(module, name)
            yield describe(module, name)
            if _is_class(value):
                yield from (describe(module, f"{name}.{member}") for member in _members(value))


def look_up(module: str, name: str) -> Any:
    """Return what ``from module import name`` gives."""
    return getattr(__import__(module, fromlist=[name]), name)


def describe(module: str, name: str) -> Call:
    """Return how a name can be called today. Raises ImportError or AttributeError if it does not exist."""
    outer, _, member = name.partition(".")
    if not outer:
        import_module(module)
        return Call(module)
    value = look_up(module, outer)
    if member:
        return Call(module, name, _member_parameters(value, member))
    if not _is_class(value):
        return Call(module, name, _parameters(value))
    abstract = tuple(sorted(getattr(value, "__abstractmethods__", ())))
    return Call(module, name, _constructor_parameters(value), hasattr(value, "_fields"), abstract)


def _is_class(value: Any) -> bool:
    """Whether this is a class of the project; that of a library is an alias for annotations."""
    return inspect.isclass(value) and value.__module__.split(".")[0] in LAYERS


def _parameters(value: Any, *, is_unbound: bool = False) -> str:
    function = inspect.unwrap(getattr(value, "fn", value))  # Prefect's flows and tasks have ``fn``
    if not (inspect.isfunction(function) or inspect.ismethod(function)):
        return ""
    signature = inspect.signature(getattr(value, "fn", value))
    return format_parameters(signature.replace(parameters=list(signature.parameters.values())[is_unbound:]))


def _constructor_parameters(kind: type) -> str:
    is_record = dataclasses.is_dataclass(kind) or hasattr(kind, "_fields") or hasattr(kind, "model_fields")
    if not is_record and "__init__" not in _bound_in_class(kind):
        return "(*args)" if issubclass(kind, BaseException | Enum) else "()"
    signature = inspect.signature(kind)
    public = [each for each in signature.parameters.values() if each.name[0] != "_" or each.default is each.empty]
    return format_parameters(signature.replace(parameters=public))


def _member_parameters(kind: type, member: str) -> str:
    value = getattr(kind, member, _UNKNOWN)
    is_field = member in {*getattr(kind, "__dataclass_fields__", ()), *getattr(kind, "model_fields", ())}
    if value is _UNKNOWN and not is_field and member not in _bound_in_class(kind):
        raise AttributeError(f"{kind.__name__} has no member {member}")
    if is_field:
        return ""
    is_static = isinstance(inspect.getattr_static(kind, member, None), staticmethod)
    return _parameters(value, is_unbound=not is_static and not inspect.ismethod(value))


def _public_names(module: str) -> set[str]:
    loaded = import_module(module)
    names = {*vars(loaded).get("__all__", ())}
    exports_imports = hasattr(loaded, "__path__") and not names
    for node in _statements(_syntax(loaded.__file__).body):
        names.update(name for name in _bound_names(node) if hasattr(loaded, name))
        if isinstance(node, ast.ImportFrom):
            is_export = exports_imports and (node.module or "").split(".")[0] in LAYERS
            names.update(it.asname or it.name for it in node.names if is_export or it.asname == it.name)
    return {name for name in names if name.isidentifier() and not name.startswith("_")} - {"logger"}


def _members(kind: type) -> set[str]:
    return {name for name in _bound_in_class(kind) if not name.startswith("_") or name in _OPERATORS}


def _bound_in_class(kind: type) -> set[str]:
    """Return what the source of a class and of its bases in the project defines, or assigns to ``self``."""
    names: set[str] = set()
    for base in getattr(kind, "__mro__", ()):
        file = getattr(sys.modules.get(base.__module__), "__file__", None)  # a legacy module has none
        if file and base.__module__.split(".")[0] in LAYERS:
            names |= _class_names(file).get(base.__name__, set())
    return names


@cache
def _class_names(file: str) -> dict[str, set[str]]:
    found = {}
    for kind in (node for node in _statements(_syntax(file).body) if isinstance(node, ast.ClassDef)):
        found[kind.name] = {name for node in _statements(kind.body) for name in _bound_names(node)}
        for node in ast.walk(kind):
            match node:
                case ast.Attribute(value=ast.Name("self"), ctx=ast.Store()):
                    found[kind.name].add(node.attr)
    return found


def _statements(body: Iterable[ast.stmt]) -> Iterator[ast.stmt]:
    for node in body:
        yield from _statements(node.body + node.orelse) if isinstance(node, ast.If | ast.Try) else [node]


def _bound_names(node: ast.stmt) -> list[str]:
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [node.name]
    if isinstance(node, ast.Assign | ast.AnnAssign):
        targets = node.targets if isinstance(node, ast.Assign) else [node.target]
        parts = (part for target in targets for part in ast.walk(target))
        return [part.id for part in parts if isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store)]
    return []


@cache
def _syntax(file: str) -> ast.Module:
    return ast.parse(Path(file).read_bytes())


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    Path(sys.argv[2]).write_text(format_calls(offered_calls(Path(sys.argv[1]))))
