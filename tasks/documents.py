"""Reads YAML and JSON that people edit. A repeated key is an error, because the parsers would keep only the last."""

from __future__ import annotations

import json
import re
import unicodedata
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import yaml

from tasks.errors import InputError

_MERGE_TAG = "tag:yaml.org,2002:merge"
_ODD_SPACE = re.compile(r"[^\S\x00-\x7f]|[\u200b\u2060\ufeff]")
_ADVICE = "expected each key once, so merge the two or delete one"


class _UniqueKeyLoader(yaml.SafeLoader):
    """Checks mappings as they are written, before ``<<`` merges others into them, whose keys they may override."""

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        seen: dict[tuple[str, str], yaml.Node] = {}
        for key, _ in node.value:
            if isinstance(key, yaml.ScalarNode) and key.tag != _MERGE_TAG:
                if first := seen.get((key.tag, key.value)):
                    problem = f"the key {key.value!r} repeats that of line {first.start_mark.line + 1}; {_ADVICE}"
                    raise yaml.MarkedYAMLError(problem=problem, problem_mark=key.start_mark)
                seen[key.tag, key.value] = key
        return node


class _TextLoader(_UniqueKeyLoader):
    """Leaves scalars as they were typed. YAML would read ``010`` as 8 and ``no`` as false."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        is_special = value in ("", "~", "null", "Null", "NULL", "<<")
        return super().resolve(kind, value, implicit if is_special else (False, False))


@contextmanager
def naming_odd_spaces(text: str) -> Iterator[None]:
    """Add to an InputError where YAML has a character that only looks like a space, as text from a web page may."""
    try:
        yield
    except InputError as error:
        for number, line in enumerate(text.split("\n"), 1):
            if found := _ODD_SPACE.search(re.sub(r"(^| )#.*", "", line)):
                name = unicodedata.name(found[0], "control character").lower().replace("no-break", "non-breaking")
                raise InputError(
                    f"{error}. Line {number}, column {found.start() + 1} has a {name} (U+{ord(found[0]):04X}): "
                    "replace it with an ordinary space"
                ) from None
        raise


def load_yaml(text: str, name: str, *, as_text: bool = False) -> Any:
    """Parse YAML into plain values. Raises InputError with ``name`` and the line, also for a repeated key.

    With ``as_text``, numbers, dates and booleans stay strings, for a caller that converts them by a schema.
    """
    with naming_odd_spaces(text):
        return _parse_yaml(text, name, _TextLoader if as_text else _UniqueKeyLoader)


def _parse_yaml(text: str, name: str, loader: type[_UniqueKeyLoader]) -> Any:
    try:
        return yaml.load(text, loader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        hint = "; indent with spaces, since YAML takes no tabs" if "'\\t'" in str(error.problem) else ""
        hint += "; put quotes around a value that starts with % or *" if re.search(r"'%'|an alias", str(error)) else ""
        raise InputError(f"{name}, line {line}: {error.problem}{hint}") from error
    except yaml.YAMLError as error:
        raise InputError(f"{name} is not YAML: {' '.join(str(error).split())}") from error


def load_json(data: str | bytes, name: str) -> Any:
    """Parse JSON like ``json.loads``, but raise InputError with ``name`` for a repeated key."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(found := dict(pairs)) < len(pairs):
            ((key, count),) = Counter(key for key, _ in pairs).most_common(1)
            raise InputError(f"{name}: one object has the key {key!r} {count} times; {_ADVICE}")
        return found

    return json.loads(data, object_pairs_hook=unique)
