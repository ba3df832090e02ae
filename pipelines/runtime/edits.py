"""The entries of prefect.yaml, and how they merge with a user's edits on the server; pure functions for ``deploy``.

The merge has three sides: a deployment's former defaults, its present values, and its new defaults. A reference to a
block is stored as written, and the worker resolves it for each run, so that no deployment holds a secret.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, ValidationError

from pipelines.runtime.upgrade import DROPPED_DEFAULTS
from tasks.base.credentials import map_strings

_VARIABLE = re.compile(r"\{\{ \$(\w+) }}")
_ABSENT = object()
_REFERENCE = re.compile(r"\{\{\s*prefect\.(blocks|variables)\.[^{}]+}}")
_SECRET_VARIABLE = re.compile(r"(.*_)?(SECRET|TOKEN|(PG)?PASSWORD|(API|ACCESS|SECRET|ACCOUNT)_KEY|AUTH_STRING)")
_MIN_LENGTH = 8  # of a block's value; a shorter one may be an ordinary word


def without_references(job_variables: Any) -> Any:
    """Return the job variables without their references to Prefect's blocks and variables."""
    return map_strings(job_variables, lambda text: _REFERENCE.sub("", text))


def references_in(job_variables: Mapping[str, Any]) -> dict[str, str]:
    """Return the environment variables that have such a reference."""
    variables = job_variables.get("env") or {}
    return {name: value for name, value in variables.items() if _REFERENCE.search(str(value))}


def clear_secrets(tree: Any, known: Collection[str], path: str = "") -> Iterator[str]:
    """Yield the dotted paths of the values that have a secret's name or contain a ``known`` one."""
    if isinstance(tree, Mapping):
        for key, value in tree.items():
            yield from clear_secrets(value, known, f"{path}.{key}".lstrip("."))
        return
    is_named = _SECRET_VARIABLE.fullmatch(path.rpartition(".")[2]) and tree and not _REFERENCE.search(str(tree))
    if is_named or any(secret in str(tree) for secret in known if len(secret) >= _MIN_LENGTH):
        yield path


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
    parameters = DROPPED_DEFAULTS.get(template["name"], {}) | {
        name: value for name, value in present["parameters"].items() if name in from_variables
    }
    stored = present.get("job_variables", {}).get("env", {})
    resolved = {name: stored[name] for name in references_in(job_variables_of(template)) if name in stored}
    return {
        "parameters": parameters,
        "work_queue_name": present["work_queue_name"],
        **({"job_variables": {"env": resolved}} if resolved else {}),
    }


def job_variables_of(template: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of an entry of prefect.yaml."""
    return template.get("work_pool", {}).get("job_variables") or {}


class _Strict(BaseModel):
    model_config = ConfigDict(extra="forbid")


class Schedule(_Strict):
    """A cron schedule."""

    slug: str
    cron: str
    timezone: str | None = None
    active: bool = True


class _WorkPool(_Strict):
    name: Literal["local-process"]
    work_queue_name: str = "default"
    job_variables: dict[str, Any] = {}


class Entry(_Strict):
    """One deployment, with the values of its variables."""

    name: str
    entrypoint: str
    work_pool: _WorkPool
    parameters: dict[str, Any] = {}
    schedules: list[Schedule] = []
    triggers: list[dict[str, Any]] = []


def parse_entry(template: Mapping[str, Any], variables: Mapping[str, str]) -> Entry | None:
    """Return an entry, or None if it has other keys or placeholders, which only ``prefect deploy`` interprets."""
    fields = _with_variables(dict(template), variables)
    pool = without_references(fields.get("work_pool"))
    if "{{" in json.dumps({**fields, "work_pool": pool, "triggers": None}, default=str):  # events fill in the triggers
        return None
    try:
        return Entry.model_validate(fields)
    except ValidationError:
        return None


def _with_variables(tree: Any, variables: Mapping[str, str]) -> Any:
    """Replace each ``{{ $NAME }}`` by its value, if ``variables`` has one."""
    return map_strings(tree, lambda text: _VARIABLE.sub(lambda found: variables.get(found[1], found[0]), text))
