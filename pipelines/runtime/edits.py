"""A three-way merge of a deployment's settings: its former defaults, its present values, and its new defaults."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import fields
from typing import Any

from pipelines.runtime.stored_secrets import references_in
from tasks.base.credentials import map_strings
from tasks.base.options import IngestPolicy, RecipeRequest

_VARIABLE = re.compile(r"\{\{ \$(\w+) }}")
_ABSENT = object()
_DROPPED_DEFAULTS: dict[str, dict[str, Any]] = {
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


def with_variables(tree: Any, variables: Mapping[str, str]) -> Any:
    """Replace each ``{{ $NAME }}`` by its value, if ``variables`` has one."""
    return map_strings(tree, lambda text: _VARIABLE.sub(lambda found: variables.get(found[1], found[0]), text))


def with_edits(former: Any, present: Any, new: Any) -> Any:
    """Return the ``new`` defaults, except where the ``present`` values differ from the ``former`` defaults."""
    if present == former:
        return new
    if not (isinstance(present, dict) and isinstance(new, dict)):
        return present
    trees = former if isinstance(former, dict) else {}, present, new
    merged = {key: with_edits(*(tree.get(key, _ABSENT) for tree in trees)) for key in new | present}
    return {key: value for key, value in merged.items() if value is not _ABSENT}


def differences(values: Any, defaults: Any, path: str = "") -> Iterator[str]:
    """Yield the dotted paths at which two trees differ."""
    if isinstance(values, dict) and isinstance(defaults, dict):
        for key in defaults | values:
            yield from differences(values.get(key), defaults.get(key), f"{path}.{key}".lstrip("."))
    elif values != defaults:
        yield path


def former_defaults(template: Mapping[str, Any], present: Mapping[str, Any]) -> dict[str, Any]:
    """Infer the defaults of a deployment that has no record of them, from its entry in prefect.yaml and its values.

    Its queue and the parameters that come from variables count as unedited, and so do the secrets that
    ``prefect deploy`` has filled in.
    """
    from_variables = [name for name, value in template.get("parameters", {}).items() if _VARIABLE.search(str(value))]
    parameters = _DROPPED_DEFAULTS.get(template["name"], {}) | {
        name: value for name, value in present["parameters"].items() if name in from_variables
    }
    stored = present.get("job_variables", {}).get("env", {})
    resolved = {name: stored[name] for name in references_in(job_variables_of(template)) if name in stored}
    return {
        "parameters": parameters,
        "work_queue_name": present["work_queue_name"],
        **({"job_variables": {"env": resolved}} if resolved else {}),
    }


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


def job_variables_of(template: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of an entry of prefect.yaml."""
    return template.get("work_pool", {}).get("job_variables") or {}
