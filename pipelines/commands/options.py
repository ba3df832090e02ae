"""Options that several commands share, and options generated from the fields of a dataclass.

``--json`` prints the result in every command, also in those where it can take a file.
"""

from __future__ import annotations

import functools
import inspect
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, redirect_stdout
from dataclasses import Field, fields
from pathlib import Path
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
Subject = Annotated[bool, typer.Option("--subject", help="Segment only the main subject of each shot, as one object.")]
Only = Annotated[
    str | None,
    typer.Option(help="Keep only these kinds of objects, such as car,lorry; needs a model that knows kinds."),
]
Labels = Annotated[
    str | None,
    typer.Option(help="Folder of a few labelled frames: COCO, YOLO, MOT, CVAT, masks, or results of gwm review."),
]
JsonFile = Annotated[
    str | None, typer.Option("--json", metavar="[FILE]", help="Print the complete result as JSON, or write it to FILE.")
]

_STDOUT = "-"


def split(names: str | None) -> list[str] | None:
    """Turn ``a,b,c`` into a list; None stays None."""
    return None if names is None else [name.strip() for name in names.split(",") if name.strip()]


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


def with_json_value(arguments: list[str]) -> list[str]:
    """Give a ``--json`` that names no output file the value for standard output."""
    following = [*arguments[1:], _STDOUT * 2]
    return [
        f"--json={_STDOUT}" if argument == "--json" and not _can_be_output(after) else argument
        for argument, after in zip(arguments, following, strict=False)
    ]


def _can_be_output(argument: str) -> bool:
    """Tell a file name from the next option, and from footage, which must not be overwritten."""
    path = Path(argument)
    if path.is_file():
        with path.open("rb") as file:
            return b"\0" not in file.read(4096)
    return argument == _STDOUT or not (argument.startswith("-") or path.is_dir())


@contextmanager
def printing_json(parameters: dict[str, Any]) -> Iterator[None]:
    """Print the JSON file of a command if it is meant for standard output. Its tables then go to standard error."""
    if parameters.get("json_file") != _STDOUT:
        yield
        return
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "result.json")
        parameters["json_file"] = str(file)
        with redirect_stdout(sys.stderr):
            yield
        typer.echo(file.read_text())
