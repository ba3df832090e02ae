"""Reads the YAML file of a training preset, and changes its values. ``config.py`` validates the result."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from tasks.base.documents import MAX_DEPTH, load_yaml, read_document
from tasks.base.errors import ConfigError, InputError

_MAX_QUOTED = 200  # characters of an override in a message


class Override(NamedTuple):
    """A new value for one setting of a preset, or for a group of them."""

    key: str
    """Such as ``optimisation.num_steps``."""
    value: object

    def __str__(self) -> str:
        return f"{self.key}={json.dumps(self.value, default=str)}"


def parse_overrides(overrides: Iterable[str | Override]) -> tuple[Override, ...]:
    """Parse those overrides that a user has typed as ``key.path=value``, with the value in YAML."""
    return tuple(_parse(each) if isinstance(each, str) else each for each in overrides)


def _parse(text: str) -> Override:
    key, separator, value = text.partition("=")
    if not separator or not key:
        raise ConfigError(f"--set {text!r}: expected key.path=value, such as optimisation.num_steps=500")
    name = f"--set {text[:_MAX_QUOTED]!r}"
    if key.count(".") >= MAX_DEPTH:
        raise ConfigError(f"{name}: expected a key of a few parts, such as optimisation.num_steps")
    try:
        return Override(key, load_yaml(value, name))
    except InputError as error:
        raise ConfigError(f"{error}. The value is not YAML such as 500 or [1, -1]") from error


def with_overrides(tree: Mapping[str, Any], overrides: Iterable[Override]) -> dict[str, Any]:
    """Return a copy of a tree of plain values, with the overrides applied in order."""
    changed: dict[str, Any] = json.loads(json.dumps(tree, default=str))
    for override in overrides:
        *parents, leaf = override.key.split(".")
        group = changed
        for key in parents:
            group = group.setdefault(key, {})
            if not isinstance(group, dict):
                raise ConfigError(f"--set {override.key}: {key!r} is a value, not a group of keys")
        group[leaf] = copy.deepcopy(override.value)
    return changed


def preset_files(folder: Path) -> dict[str, Path]:
    """Return the presets in a folder by name, sorted."""
    return dict(sorted((path.stem, path) for path in folder.glob("*") if path.suffix.lower() in (".yaml", ".yml")))


def read_preset(name: str, folder: Path) -> dict[str, Any]:
    """Return the tree of a preset; raises ConfigError that names the file and the cause."""
    if (path := preset_files(folder).get(name)) is None:
        raise ConfigError(f"no experiment {name!r}: expected one of {', '.join(preset_files(folder))}")
    try:
        tree = load_yaml(read_document(path), str(path))
    except InputError as error:
        raise ConfigError(str(error)) from error
    if tree is None:  # probably a failed copy; training with the defaults would take days
        raise ConfigError(f"{path} is empty: write settings into it, or 'method: {{}}' for the defaults")
    if not isinstance(tree, dict) or not all(isinstance(key, str) for key in tree):
        raise ConfigError(f"{path}: expected groups of settings, such as 'optimisation:' with 'num_steps: 500' below")
    return {"name": name, **tree}
