"""Decides whether a recorded call still works."""

from __future__ import annotations

from inspect import Parameter, Signature

from tests.public_calls.calls import Call, parse_parameters
from tests.public_calls.offered import describe

_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def why_broken(recorded: Call) -> str | None:
    """Return why a recorded call fails with the code that Python imports; None if it works."""
    try:
        today = describe(recorded.module, recorded.name)
    except (ImportError, AttributeError) as error:
        return str(error)
    return incompatibility(recorded, today)


def incompatibility(old: Call, new: Call) -> str | None:
    """Return why code that was written for ``old`` may fail with ``new``."""
    if added := set(new.abstract) - set(old.abstract):
        return f"subclasses must now define {', '.join(sorted(added))}"
    if not old.parameters:
        return "it was a value, and is now a function" if new.parameters else None
    if not new.parameters:
        return "it no longer takes these arguments"
    before = parse_parameters(old.parameters)
    after = parse_parameters(new.parameters)
    if old.is_tuple and not (new.is_tuple and len(before) == len(after)):
        return f"it no longer unpacks into {len(before)} values"
    reason = _why_not_accepted(before, Signature(after))
    return reason and f"it is now {new.parameters}: {reason}"


def _why_not_accepted(old: list[Parameter], new: Signature) -> str | None:
    """Try the shortest and the longest old call, each with as many and as few positional arguments as it allows."""
    if lost := [each for each in old if each.kind in _VARIADIC and not _has_kind(new, each.kind)]:
        return f"{lost[0]} is missing"
    named = [each for each in old if each.kind not in _VARIADIC]
    for given in (named, [each for each in named if each.default is Parameter.empty]):
        for by_position in (_POSITIONAL, _POSITIONAL[:1]):
            arguments = [each for each in given if each.kind in by_position]
            keywords = {each.name: each for each in given if each.kind not in by_position}
            try:
                bound = new.bind(*arguments, **keywords)
            except TypeError as error:
                return str(error)
            for name, argument in bound.arguments.items():
                is_named = isinstance(argument, Parameter) and argument.kind != Parameter.POSITIONAL_ONLY
                if is_named and name != argument.name and new.parameters[name].kind != Parameter.POSITIONAL_ONLY:
                    return f"{name} takes the place of {argument.name}"
    return None


def _has_kind(signature: Signature, kind: object) -> bool:
    return any(each.kind == kind for each in signature.parameters.values())
