"""Backward compatibility: removed settings are dropped from stored records, and accepted from users with a notice."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import cache
from typing import Any

LEGACY_SETTINGS = {
    "data.held_out_frames_percent": "all frames are trained on",
    "optimisation.channels_last": "no run showed that it helps",
    "optimisation.compile": "no run showed that it helps",
    "recording.checkpoint_choice": "the last checkpoint is the model",
    "recording.num_candidates": "the last checkpoint is the model",
}
"""Experiment settings that no longer have an effect, each with the explanation for its notice."""

LEGACY_STUDENT_SETTINGS = ("method.crop_size", "method.context_dropout")
"""Settings of the method ``realtime`` that only its legacy network reads."""

_MOVED_STUDENT_SETTINGS = {"teacher": "preset", "labelled_frames": "max_frames"}  # from method to teacher
_STUDENT_SETTINGS = (
    *("network", "sees_faint", "video_fraction", "episode_frames"),
    *("crowds", "bundled_fraction", "crop_size", "context_dropout"),
)

LEGACY_PROVENANCE_KEYS = ("candidates",)
"""Legacy keys of a model's provenance. ``candidates`` listed the checkpoints that the model was selected from."""


@cache
def tell(line: str) -> None:
    """Print a deprecation notice on stderr, once per process."""
    print(line, file=sys.stderr)  # noqa: T201


def notify_ignored(name: str, instead: str) -> None:
    """Print the notice that an option or setting is accepted but ignored."""
    tell(f"{name} has no effect any more and can be left out: {instead}")


def without_settings(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of an experiment's nested settings without the legacy ones."""
    kept = dict(tree)
    for name in legacy_settings(tree):
        group, _, key = name.partition(".")
        kept[group] = {other: value for other, value in kept[group].items() if other != key}
    return kept


def with_detector_settings(tree: dict[str, Any]) -> dict[str, Any]:
    """Translate the settings that the preset ``realtime`` had while it trained a student."""
    method = dict(_mapping(tree.get("method")))
    if not method.get("for_streams"):
        return tree
    moved = {new: method.pop(old) for old, new in _MOVED_STUDENT_SETTINGS.items() if old in method}
    for key in [key for key in _STUDENT_SETTINGS if key in method]:
        notify_ignored(f"method.{key}", "the preset realtime trains a detector")
        del method[key]
    return {**tree, "method": method, "teacher": {**_mapping(tree.get("teacher")), **moved}}


def legacy_settings(tree: Mapping[str, Any]) -> list[str]:
    """Return the dotted names of the legacy settings in an experiment's nested settings."""
    split = {name: name.partition(".") for name in LEGACY_SETTINGS}
    return [name for name, (group, _, key) in split.items() if key in _mapping(tree.get(group))]


def without_keys(record: Mapping[str, Any], keys: tuple[str, ...]) -> dict[str, Any]:
    """Return a copy of ``record`` without ``keys``."""
    return {key: value for key, value in record.items() if key not in keys}


def _mapping(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}
