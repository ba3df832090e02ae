"""Makes ``--json`` print the result in every command, also in those where it takes a file."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Annotated, Any

import typer

JsonFile = Annotated[
    str | None, typer.Option("--json", metavar="[FILE]", help="Print the complete result as JSON, or write it to FILE.")
]

_STDOUT = "-"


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
