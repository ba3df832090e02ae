"""Makes the names in a layer's ``aliases.py`` importable. Nothing is imported before an alias is used.

A layer has three tables:

``MODULES``
    maps a module that no longer exists to the module that has its names today.
``NAMES``
    maps a module, existing or not, to its legacy names, and each of them to a target, written ``module:attribute``.
    A name ``Class.member`` adds a member to an existing class. Its target is a function or a property, or, without a
    colon, the member's present name. A target whose keywords have changed is written as ``Adapted``.
    ``Keywords`` lets a name that still exists accept its former keywords, and ``Overload`` a former signature.
    A member may also be a ``property``.
``SUCCESSORS``
    maps what to use instead to the modules that have lost names for good. Importing such a name says that.

A target may itself be an alias, so moving a module takes one new line and changes no other.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Callable, Mapping
from functools import wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

_ADVICE = "If the name is from before 0.4.0, use {} instead; see docs/upgrades.md#python-names"


class Keywords:
    """The translations of ``former_keywords``. ``ignored`` names the keywords that have no effect any more.

    If it maps them to their last defaults, a class also gets these as attributes.
    """

    def __init__(self, ignored: str | Mapping[str, Any] = "", **translations: Any) -> None:
        self._defaults = {} if isinstance(ignored, str) else ignored
        self._translations = translations | dict.fromkeys(ignored.split() if isinstance(ignored, str) else ignored)

    def added_to(self, target: Any) -> Any:
        """Return the function or class, accepting these keywords."""
        from model._legacy.keywords import former_keywords  # ``inspect`` is slow to import

        for name, value in self._defaults.items():
            setattr(target, name, value)
        return former_keywords(**self._translations)(target)


class Overload:
    """Sends the calls that fit only an earlier signature to ``target``, with the present function as first argument.

    ``is_former`` tells them by their arguments, if both signatures have as many.
    """

    def __init__(self, target: str, is_former: Callable[..., bool] = lambda *_, **__: False) -> None:
        self._target = target
        self._is_former = is_former

    def added_to(self, present: Any) -> Any:
        """Return the function or class, accepting both signatures."""
        import inspect  # slow to import

        if isinstance(present, type):
            kind: Any = present
            kind.__init__ = self.added_to(kind.__init__)
            return kind
        signature = inspect.signature(present)

        def is_former(*arguments: Any, **keywords: Any) -> bool:
            try:
                signature.bind(*arguments, **keywords)
            except TypeError:
                return True
            return self._is_former(*arguments, **keywords)

        @wraps(present)
        def call(*arguments: Any, **keywords: Any) -> Any:
            if is_former(*arguments, **keywords):
                return resolve(self._target)(present, *arguments, **keywords)
            return present(*arguments, **keywords)

        own = [each for each in signature.parameters.values() if each.name == "self"]
        widest = inspect.Signature([*own, *inspect.signature(is_former).parameters.values()])
        call.__signature__ = widest  # type: ignore[attr-defined]
        return call


class Adapted:
    """A target that gets a wrapper, or a subclass, with ``Keywords``."""

    def __init__(self, target: str, /, ignored: str | Mapping[str, Any] = "", **translations: Any) -> None:
        self._target = target
        self._keywords = Keywords(ignored, **translations)
        self._adapted: Any = None

    def resolve(self, module: str, name: str) -> Any:
        """Return the wrapper or subclass, which pickle finds as ``module.name``."""
        if self._adapted is None:
            found = resolve(self._target)
            if isinstance(found, type):
                found = type(found.__name__, (found,), {"__module__": module, "__doc__": found.__doc__})
            self._adapted = self._keywords.added_to(found)
            self._adapted.__module__ = module
            self._adapted.__qualname__ = name
        return self._adapted


Target = str | Adapted | Keywords | Overload | property
Names = Mapping[str, Mapping[str, Target]]


def install(modules: Mapping[str, str], names: Names, successors: Mapping[str, str] | None = None) -> None:
    """Serve the tables of one layer for the rest of the process."""
    advice = {module: _ADVICE.format(new) for new, old in (successors or {}).items() for module in old.split()}
    sys.meta_path.insert(0, _Finder(modules, names, advice))


def resolve(target: str) -> Any:
    """Import and return ``module`` or ``module:attribute``; the attribute may be dotted."""
    module, _, path = target.partition(":")
    found = import_module(module)
    for name in filter(None, path.split(".")):
        found = getattr(found, name)
    return found


class _Finder:
    """Finds the modules that the tables name, and leaves all others to the remaining finders."""

    def __init__(self, modules: Mapping[str, str], names: Names, advice: Mapping[str, str]) -> None:
        self._advice = advice
        self._modules = modules
        self._names = names

    def find_spec(self, name: str, path: Any, target: ModuleType | None = None) -> ModuleSpec | None:
        has_aliases = name in self._modules or name in self._names
        if not has_aliases and name not in self._advice:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        spec = next(filter(None, (finder.find_spec(name, path, target) for finder in later)), None)
        # A folder that holds only stale bytecode is found as a namespace package, which has no origin.
        if spec is None or spec.origin is None:
            if not has_aliases:
                raise ModuleNotFoundError(f"No module named {name!r}. {self._advice[name]}", name=name)
            spec = ModuleSpec(name, None, is_package=True)
        loader = _Loader(spec.loader, self._modules.get(name), self._names.get(name, {}), self._advice.get(name))
        spec.loader = loader  # type: ignore[assignment]
        return spec


class _Loader:
    """Runs a module's own loader, if it has one, and then adds the legacy names."""

    def __init__(self, own: Any, successor: str | None, names: Mapping[str, Target], advice: str | None) -> None:
        self._own = own
        self._advice = advice
        self._successor = successor
        self._names = names

    def __getattr__(self, name: str) -> Any:
        return getattr(self._own, name)  # such as get_code, which ``python -m`` calls

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if self._own is not None:
            module.__loader__ = module.__spec__.loader = self._own  # type: ignore[union-attr]
            self._own.exec_module(module)
        aliases = {name: it for name, it in self._names.items() if "." not in name and isinstance(it, str | Adapted)}
        _forward(module, self._successor, aliases)
        if self._advice:
            _advise(module, self._advice)
        for name, target in self._names.items():
            path, _, member = name.rpartition(".")
            owner = getattr(module, path) if path else module
            if isinstance(target, Keywords | Overload):
                setattr(owner, member, target.added_to(getattr(owner, member)))
            elif path and isinstance(target, str | property):
                setattr(owner, member, _member(target))


def _member(target: str | property) -> object:
    if isinstance(target, property):
        return target
    if "members:" in target:  # these modules import nothing of the project
        return resolve(target)
    return _AddedMember(target) if ":" in target else _RenamedMember(target)


def _forward(module: ModuleType, successor: str | None, names: Mapping[str, str | Adapted]) -> None:
    """Give a module the ``__getattr__`` that looks up its legacy names, and then the names of its successor."""
    own = vars(module).get("__getattr__")

    def find(name: str) -> Any:
        if target := names.get(name):
            return resolve(target) if isinstance(target, str) else target.resolve(module.__name__, name)
        if own is not None:
            return own(name)
        if name == "__all__" and "__file__" not in vars(module):  # for ``import *``
            return [*names, *(_exports(import_module(successor)) if successor else ())]
        if successor is not None and not name.startswith("__"):
            return getattr(import_module(successor), name)
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")

    vars(module)["__getattr__"] = find


def _advise(module: ModuleType, advice: str) -> None:
    """Add advice to the error for a missing name. ``from module import`` would replace that of an AttributeError."""
    own = vars(module)["__getattr__"]

    def find(name: str) -> Any:
        try:
            return own(name)
        except AttributeError:
            message = f"module {module.__name__!r} has no attribute {name!r}. {advice}"
        caller = sys._getframe(1)
        is_import = dis.opname[caller.f_code.co_code[caller.f_lasti]] == "IMPORT_FROM"
        if is_import and f"{module.__name__}.{name}" not in sys.modules:  # that is a submodule, still being imported
            raise ImportError(message, name=module.__name__)
        raise AttributeError(message)

    vars(module)["__getattr__"] = find


def _exports(module: ModuleType) -> list[str]:
    return getattr(module, "__all__", [name for name in vars(module) if not name.startswith("_")])


class _AddedMember:
    """A function or a property that is imported when it is first looked up on its class."""

    def __init__(self, target: str) -> None:
        self._target = target

    def __get__(self, instance: object, owner: type) -> Any:
        return resolve(self._target).__get__(instance, owner)


class _RenamedMember:
    """The former name of a member."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> Any:
        return getattr(owner, self._name, self) if instance is None else getattr(instance, self._name)

    def __set__(self, instance: object, value: Any) -> None:
        setattr(instance, self._name, value)
