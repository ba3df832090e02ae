"""A public call, and the text form of a list of them.

model.masks                  a module
  MAX_ID                     a value
  resize(mask,size=,*,how=)  a function or a constructor; ``=`` marks a default
  Roi(top,left) tuple        a class that can be unpacked
  Roi.area                   a member
  Method(config) abstract=segment,prepare
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from inspect import Parameter, Signature
from typing import NamedTuple

_LINE = re.compile(r"  ([\w.]+)(\(.*\))?( tuple)?(?: abstract=([\w,]+))?")


class Call(NamedTuple):
    module: str
    name: str = ""
    """Empty for the module itself, and dotted for a member."""
    parameters: str = ""
    """With its parentheses; empty if there is nothing to call."""
    is_tuple: bool = False
    abstract: tuple[str, ...] = ()
    """The methods that a subclass must define."""

    @property
    def path(self) -> str:
        return f"{self.module}.{self.name}".rstrip(".")

    def __str__(self) -> str:
        return self.path + self.parameters


def parse_calls(text: str) -> Iterator[Call]:
    module = ""
    for line in text.splitlines():
        if not line or line.startswith("#"):
            continue
        if found := _LINE.fullmatch(line):
            name, parameters, is_tuple, abstract = found.groups("")
            yield Call(module, name, parameters, bool(is_tuple), tuple(filter(None, abstract.split(","))))
        elif re.fullmatch(r"[\w.]+", line):
            module = line
            yield Call(module)
        else:
            raise ValueError(f"got the line {line!r}, expected a module or an indented call: restore the file from git")


def format_calls(calls: Iterable[Call]) -> str:
    calls = set(calls)
    lines = []
    for call in sorted(calls | {Call(call.module) for call in calls}):
        abstract = f" abstract={','.join(call.abstract)}" if call.abstract else ""
        lines.append(
            f"  {call.name}{call.parameters}{' tuple' * call.is_tuple}{abstract}" if call.name else call.module
        )
    return "".join(f"{line}\n" for line in lines)


def format_parameters(signature: Signature) -> str:
    """Return a signature without annotations and without the values of its defaults."""
    bare = [
        Parameter(each.name, each.kind, default=Parameter.empty if each.default is Parameter.empty else None)
        for each in signature.parameters.values()
    ]
    return str(Signature(bare)).replace("=None", "=").replace(" ", "")


def parse_parameters(text: str) -> list[Parameter]:
    parameters: list[Parameter] = []
    words = [word for word in text.strip("()").split(",") if word]
    kind = Parameter.POSITIONAL_ONLY if "/" in words else Parameter.POSITIONAL_OR_KEYWORD
    for word in words:
        name = word.strip("*=")
        if word == "/":
            kind = Parameter.POSITIONAL_OR_KEYWORD
        elif word.startswith("**"):
            parameters.append(Parameter(name, Parameter.VAR_KEYWORD))
        elif word.startswith("*"):
            kind = Parameter.KEYWORD_ONLY
            parameters += [Parameter(name, Parameter.VAR_POSITIONAL)] if name else []
        else:
            parameters.append(Parameter(name, kind, default=None if word.endswith("=") else Parameter.empty))
    return parameters
