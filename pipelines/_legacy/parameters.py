"""Legacy flow parameters that existing deployments, schedules and scripts still pass.

They are appended to the flow's signature, so that Prefect's form and ``prefect deployment run`` accept them.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any, TypeVar, get_type_hints

from pydantic import TypeAdapter

from tasks._legacy.settings import notify_ignored

Flow = TypeVar("Flow", bound=Callable[..., Any])


def fields_by_name(**groups: type) -> Callable[[Flow], Flow]:
    """Also accept each field of the dataclass parameters ``groups`` as a parameter, which overrides that field."""
    kinds = {name: kind for group in groups.values() for name, kind in get_type_hints(group).items()}

    def move(values: dict[str, Any], former: Mapping[str, Any]) -> None:
        for keyword, group in groups.items():
            own = {name: value for name, value in former.items() if name in get_type_hints(group)}
            if own:
                values[keyword] = TypeAdapter(group).validate_python({**asdict(values[keyword]), **own})

    return _accepting(kinds, move)


def idle(**reasons: str) -> Callable[[Flow], Flow]:
    """Accept obsolete parameters; passing one logs the reason why it has no effect."""

    def move(_: dict[str, Any], former: Mapping[str, Any]) -> None:
        for name in former:
            notify_ignored(name, reasons[name])

    return _accepting(dict.fromkeys(reasons, Any), move)


def _accepting(kinds: Mapping[str, Any], move: Callable[[dict[str, Any], Mapping[str, Any]], None]) -> Any:
    """Add optional parameters to a function; ``move`` maps their values onto the function's own arguments."""

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        own = inspect.signature(function, eval_str=True)
        added = [
            inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=kind | None)
            for name, kind in kinds.items()
        ]
        signature = own.replace(parameters=[*own.parameters.values(), *added])

        @functools.wraps(function)
        def call(*arguments: Any, **keywords: Any) -> Any:
            bound = signature.bind(*arguments, **keywords)
            bound.apply_defaults()
            values = {name: bound.arguments[name] for name in own.parameters}
            move(values, {name: bound.arguments[name] for name in kinds if bound.arguments[name] is not None})
            return function(**values)

        call.__signature__ = signature  # type: ignore[attr-defined]
        return call

    return decorate
