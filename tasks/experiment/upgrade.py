"""Turns the experiment in a model or a training of any release into today's form."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from model.methods.realtime import upgraded_student

_REMOVED = {
    "data": {"held_out_frames_percent"},
    "optimisation": {"channels_last", "compile"},
    "recording": {"checkpoint_choice", "num_candidates"},
}


def upgraded(experiment: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the settings that no longer exist, and give the two networks of the method ``realtime`` their own names."""
    tree = {group: _without(values, _REMOVED.get(group, set())) for group, values in experiment.items()}
    if isinstance(method := tree.get("method"), Mapping):
        tree["method"] = upgraded_student(method)
    return tree


def _without(values: Any, keys: set[str]) -> Any:
    return {key: value for key, value in values.items() if key not in keys} if isinstance(values, Mapping) else values
