"""Reads YAML and JSON that people edit. A repeated key is an error, because the parsers would keep only the last."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

import yaml

from tasks.errors import InputError

_MERGE_TAG = "tag:yaml.org,2002:merge"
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


def load_yaml(text: str, name: str) -> Any:
    """Parse YAML into plain values. Raises InputError with ``name`` and the line, also for a repeated key."""
    try:
        return yaml.load(text, _UniqueKeyLoader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        hint = "; indent with spaces, since YAML takes no tabs" if "'\\t'" in str(error.problem) else ""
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
