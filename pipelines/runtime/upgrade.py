"""The deployments that earlier releases left on a Prefect server, in today's form."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from tasks.base.options import IngestPolicy, RecipeRequest

REMOVED_DEPLOYMENT = ("adapt-gwm", "pipelines/adapt.py:adapt_footage")
"""The name and entry point of a deployment up to 0.6.0."""

DROPPED_DEFAULTS: dict[str, dict[str, Any]] = {
    "ingest-footage": {
        "keep_recipe": True,
        "prune": False,
        "retry": [],
        "max_attempts": 3,
        "max_rejected": None,
        "recipe": {"keyframes": True},
    },
    "train-amd": {"experiment": "amd_davis16"},
    "train-imas": {"experiment": "imas_davis16"},
}
"""Parameters that releases up to 0.4.0 deployed, and that prefect.yaml no longer has."""

_IGNORED_PARAMETERS = {("evaluate-model", "adapt_rate"), ("evaluate-model", "candidates")}


def upgraded_parameters(name: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored parameters of a deployment without those that its flow took up to 0.6.0.

    ``ingest-footage`` also took each field of ``recipe`` and ``policy`` by its own name.
    """
    upgraded = {key: value for key, value in parameters.items() if (name, key) not in _IGNORED_PARAMETERS}
    for group, kind in (("recipe", RecipeRequest), ("policy", IngestPolicy)) if name == "ingest-footage" else ():
        flat = {each.name: upgraded.pop(each.name, None) for each in fields(kind)}
        if given := {key: value for key, value in flat.items() if value is not None}:
            upgraded[group] = upgraded.get(group, {}) | given
    return upgraded


def upgraded_defaults(record: dict[str, Any]) -> dict[str, Any]:
    """Return the record of a deployment's defaults with its schedules by slug. The first records listed only slugs."""
    schedules = record["schedules"]
    return record | {"schedules": dict.fromkeys(schedules)} if isinstance(schedules, list) else record
