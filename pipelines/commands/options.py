"""Options that several commands share, and options generated from the fields of a dataclass."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import Field, fields
from typing import Annotated, Any, get_args, get_origin, get_type_hints

import typer

Quick = Annotated[bool, typer.Option("--quick", help="Use the faster preset, which gives coarser masks.")]
Resting = Annotated[
    bool, typer.Option("--resting", help="Also segment stationary objects, such as people and animals standing still.")
]
Sam2 = Annotated[
    bool,
    typer.Option("--sam2", help="Let SAM 2 track the objects: slower, and not label-free."),
]
OptionalModel = Annotated[
    str | None,
    typer.Option(
        help="realtime (bundled, and fast), or a trained model: models:/NAME@alias, models:/NAME/3, "
        "runs:/ID or a folder. Without it, the default pipeline is used."
    ),
]


def with_options(**groups: type) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Add an option to a command for each field of the dataclasses in ``groups``.

    The command receives one instance of each dataclass under its keyword. A field's metadata holds its ``description``
    and its pydantic constraints.
    """

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        own = inspect.signature(command, eval_str=True).parameters.values()
        parameters = [parameter for parameter in own if parameter.name not in groups]
        for group in groups.values():
            kinds = get_type_hints(group)
            parameters += [_option(field, kinds[field.name]) for field in fields(group)]

        @functools.wraps(command)
        def call(**values: Any) -> None:
            for keyword, group in groups.items():
                given = {field.name: values.pop(field.name) for field in fields(group)}
                values[keyword] = _checked(group, {name: value for name, value in given.items() if value is not None})
            command(**values)

        call.__signature__ = inspect.Signature(  # type: ignore[attr-defined]
            [parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY) for parameter in parameters]
        )
        call.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
        return call

    return decorate


def _checked(group: type, values: Mapping[str, Any]) -> Any:
    """Validate the values and build the dataclass; an invalid value is a usage error that names its option."""
    from pydantic import TypeAdapter, ValidationError  # imported late to keep --help fast

    try:
        return TypeAdapter(group).validate_python(values)
    except ValidationError as error:
        problem = error.errors()[0]
        option = f"--{str(problem['loc'][0]).replace('_', '-')}" if problem["loc"] else None
        raise typer.BadParameter(problem["msg"].removeprefix("Value error, "), param_hint=option) from error


def _option(field: Field[Any], kind: Any) -> inspect.Parameter:
    default: Any = field.default
    if get_origin(kind) is tuple:  # for a tuple, Typer would expect a fixed number of values
        kind = list[get_args(kind)[0]]  # type: ignore[misc]
        default = list(default)
    names = [f"--{field.name.replace('_', '-')}"] if kind is bool else []  # no --no-... counterpart
    annotation = Annotated[kind, typer.Option(*names, help=field.metadata["description"])]
    return inspect.Parameter(field.name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)
