"""Lets a function or a class accept keyword arguments that were renamed or removed."""

from __future__ import annotations

import functools
import inspect
import warnings
from collections.abc import Callable, Mapping
from inspect import Parameter, Signature
from typing import Any, TypeVar

Target = TypeVar("Target", bound=Callable[..., Any])

Translation = str | Callable[[Any], Mapping[str, Any]] | None
"""The present name of a keyword, a function from its value to the present arguments, or None if it has no effect."""


def former_keywords(**translations: Translation) -> Callable[[Target], Target]:
    """Return a decorator that translates these keywords. A class keeps its identity, and gets another ``__init__``."""

    def decorate(target: Any) -> Any:
        if not isinstance(target, type):
            return _translating(target, inspect.signature(target), target.__name__, translations)
        fields = inspect.signature(target).parameters.values()
        signature = Signature([Parameter("self", Parameter.POSITIONAL_ONLY), *fields])
        kind: Any = target
        kind.__init__ = _translating(kind.__init__, signature, kind.__name__, translations)
        if hasattr(kind, "__signature__"):  # pydantic's takes precedence over that of __init__
            kind.__signature__ = _widened(Signature(list(fields)), translations)
        return kind

    return decorate


def _translating(
    function: Callable[..., Any], signature: Signature, name: str, translations: Mapping[str, Translation]
) -> Callable[..., Any]:
    @functools.wraps(function)
    def call(*args: Any, **keywords: Any) -> Any:
        for former in [each for each in keywords if each in translations]:
            for present, value in _translated(name, former, keywords.pop(former), translations[former]).items():
                if present in keywords:
                    raise TypeError(f"{name} got {present} and its former name {former}: pass only {present}")
                keywords[present] = value
        return function(*args, **keywords)

    call.__signature__ = _widened(signature, translations)  # type: ignore[attr-defined]
    return call


def _translated(name: str, keyword: str, value: Any, translation: Translation) -> Mapping[str, Any]:
    if translation is None:
        message = f"{keyword} of {name} has no effect any more and can be left out"
        warnings.warn(message, DeprecationWarning, stacklevel=3)
        return {}
    return {translation: value} if isinstance(translation, str) else translation(value)


def _widened(signature: Signature, translations: Mapping[str, Translation]) -> Signature:
    """Return a signature that fits old and new calls. A position with two names can only be written as ``*args``."""
    parameters = []
    is_unnamed = False
    for each in signature.parameters.values():
        may_be_computed = each.kind == Parameter.KEYWORD_ONLY and any(map(callable, translations.values()))
        is_renamed = each.name in translations.values() or may_be_computed
        if each.kind == Parameter.POSITIONAL_OR_KEYWORD and is_renamed and not is_unnamed:
            is_unnamed = True
            parameters.append(Parameter("args", Parameter.VAR_POSITIONAL))
        if is_renamed or (is_unnamed and each.kind == Parameter.POSITIONAL_OR_KEYWORD):
            default = None if each.default is Parameter.empty else each.default
            each = each.replace(kind=Parameter.KEYWORD_ONLY, default=default)
        parameters.append(each)
    added = [name for name in translations if name not in signature.parameters]
    parameters += [Parameter(name, Parameter.KEYWORD_ONLY, default=None) for name in added]
    return signature.replace(parameters=sorted(parameters, key=lambda each: each.kind))
