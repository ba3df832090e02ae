"""Reads YAML and JSON that people edit or pass on.

Oversized, deeply nested and self-referring input is refused before it costs time or memory. A repeated key is an error,
because the parsers would keep only the last.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import yaml

from tasks.base.errors import InputError
from tasks.base.text import decode_text

MAX_DEPTH = 32
"""Of lists and mappings within each other."""

_MAX_YAML_BYTES = 1 << 20
_MAX_JSON_BYTES = 16 << 20
_MAX_YAML_NODES = 100_000  # parsing these takes some seconds, and validating them up to 200 MB
_MAX_SCALAR_LENGTH = 20_000  # the time to convert a number grows with the square of its length
_CHARACTERS_PER_NODE = 100  # a long text counts as several
_TOO_DEEP = f"lists or mappings are nested more than {MAX_DEPTH} deep; expected a few levels, so check the brackets"
_MERGE_TAG = "tag:yaml.org,2002:merge"
_ODD_SPACE = re.compile(r"[^\S\x00-\x7f]|[\u200b\u2060\ufeff]")
_ADVICE = "expected each key once, so merge the two or delete one"


class _StoredFile(Protocol):
    """A ``Location`` of ``tasks.storage``."""

    @property
    def uri(self) -> str: ...
    def exists(self) -> bool: ...
    def size(self) -> int: ...
    def read_bytes(self) -> bytes: ...


class _Extent(NamedTuple):
    """Of a YAML node, with each alias replaced by what it refers to."""

    num_nodes: int
    depth: int


def _refusal(problem: str, mark: Any) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=mark)


class _CheckedLoader(yaml.SafeLoader):
    """Checks nodes as they are written: before aliases expand, and before ``<<`` merges keys that may be overridden."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self._extents: dict[yaml.Node, _Extent] = {}
        self._depth = 0
        self._num_nodes = 0

    def compose_node(self, parent: Any, index: Any) -> Any:
        event = self.peek_event()
        self._num_nodes += 1
        if self._num_nodes > _MAX_YAML_NODES:
            raise _refusal(f"more than {_MAX_YAML_NODES} values; expected a file of settings", event.start_mark)
        if self._depth > MAX_DEPTH:
            raise _refusal(_TOO_DEEP, event.start_mark)
        self._depth += 1
        node: Any = super().compose_node(parent, index)
        self._depth -= 1
        if not isinstance(event, yaml.AliasEvent):
            self._extents[node] = self._measure(node)
        elif node not in self._extents:
            raise _refusal("an alias refers to a value that contains it; write the value out", event.start_mark)
        return node

    def _measure(self, node: Any) -> _Extent:
        if isinstance(node, yaml.ScalarNode):
            if len(node.value) > _MAX_SCALAR_LENGTH:
                problem = f"a value has {len(node.value)} characters; expected at most {_MAX_SCALAR_LENGTH}"
                raise _refusal(problem, node.start_mark)
            return _Extent(1 + len(node.value) // _CHARACTERS_PER_NODE, 0)
        children = chain.from_iterable(node.value) if isinstance(node, yaml.MappingNode) else node.value
        extents = [self._extents[child] for child in children]
        num_nodes = 1 + sum(each.num_nodes for each in extents)
        depth = 1 + max((each.depth for each in extents), default=0)
        if num_nodes > _MAX_YAML_NODES:
            problem = f"aliases expand to more than {_MAX_YAML_NODES} values; use fewer aliases, or several files"
            raise _refusal(problem, node.start_mark)
        if depth > MAX_DEPTH:
            raise _refusal(_TOO_DEEP, node.start_mark)
        return _Extent(num_nodes, depth)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep)
        except (ValueError, LookupError, AttributeError, OverflowError) as error:  # their texts quote the value
            problem = f"a value is no valid {node.tag.rpartition(':')[2]}; correct it, or put quotes around it"
            raise _refusal(problem, node.start_mark) from error

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        seen: dict[tuple[str, str], yaml.Node] = {}
        for key, _ in node.value:
            if isinstance(key, yaml.ScalarNode) and key.tag != _MERGE_TAG:
                if first := seen.get((key.tag, key.value)):
                    problem = f"the key {key.value!r} repeats that of line {first.start_mark.line + 1}; {_ADVICE}"
                    raise _refusal(problem, key.start_mark)
                seen[key.tag, key.value] = key
        return node


class _TextLoader(_CheckedLoader):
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


def read_document(file: _StoredFile | Path, max_bytes: int = _MAX_YAML_BYTES) -> str:
    """Return the text of a file. Raises InputError for a larger one, which is not read."""
    name = str(file) if isinstance(file, Path) else file.uri
    if file.exists():
        _check_size(file.stat().st_size if isinstance(file, Path) else file.size(), max_bytes, name)
    return decode_text(file.read_bytes(), name)


def read_json(file: _StoredFile, max_bytes: int = _MAX_JSON_BYTES) -> Any:
    """Return the values of a JSON file. Raises like ``read_document`` and ``load_json``."""
    return load_json(read_document(file, max_bytes), file.uri, max_bytes)


def _check_size(num_bytes: int, max_bytes: int, name: str) -> None:
    if num_bytes > max_bytes:
        raise InputError(
            f"{name} has {num_bytes} bytes; expected at most {max_bytes}, so check that it is the right file"
        )


def load_yaml(text: str, name: str, *, as_text: bool = False) -> Any:
    """Parse YAML into plain values. Raises InputError with ``name`` and the line, also for a repeated key.

    With ``as_text``, numbers, dates and booleans stay strings, for a caller that converts them by a schema.
    """
    _check_size(len(text), _MAX_YAML_BYTES, name)
    with naming_odd_spaces(text):
        return _parse_yaml(text, name, _TextLoader if as_text else _CheckedLoader)


def _parse_yaml(text: str, name: str, loader: type[_CheckedLoader]) -> Any:
    try:
        return yaml.load(text, loader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        hint = "; indent with spaces, since YAML takes no tabs" if "'\\t'" in str(error.problem) else ""
        hint += (
            "; put quotes around a value that starts with % or *" if re.search(r"'%'|ing an alias", str(error)) else ""
        )
        raise InputError(f"{name}, line {line}: {error.problem}{hint}") from error
    except yaml.YAMLError as error:
        raise InputError(f"{name} is not YAML: {' '.join(str(error).split())}") from error


def load_json(data: str | bytes, name: str, max_bytes: int = _MAX_JSON_BYTES) -> Any:
    """Parse JSON into plain values. Raises InputError with ``name``, also for a repeated key."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(found := dict(pairs)) < len(pairs):
            ((key, count),) = Counter(key for key, _ in pairs).most_common(1)
            raise InputError(f"{name}: one object has the key {key!r} {count} times; {_ADVICE}")
        return found

    _check_size(len(data), max_bytes, name)
    try:
        values = json.loads(data, object_pairs_hook=unique)
    except InputError:
        raise
    except RecursionError:
        raise InputError(f"{name}: {_TOO_DEEP}") from None
    except ValueError as error:
        raise InputError(f"{name} is not valid JSON ({error}): correct it, or restore it from a copy") from error
    if _is_too_deep(values):
        raise InputError(f"{name}: {_TOO_DEEP}")
    return values


def _is_too_deep(values: Any) -> bool:
    level: list[Any] = [[values]]
    for _ in range(MAX_DEPTH + 1):
        children = chain.from_iterable(each.values() if isinstance(each, dict) else each for each in level)
        level = [each for each in children if isinstance(each, dict | list)]
    return bool(level)
