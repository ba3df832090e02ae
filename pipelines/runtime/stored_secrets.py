"""Secrets in deployments. A reference to a block is stored as written, and the worker resolves it for each run."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from tasks.base.credentials import map_strings

_REFERENCE = re.compile(r"\{\{\s*prefect\.(blocks|variables)\.[^{}]+}}")
_SECRET_VARIABLE = re.compile(r"(.*_)?(SECRET|TOKEN|(PG)?PASSWORD|(API|ACCESS|SECRET|ACCOUNT)_KEY|AUTH_STRING)")
_MIN_LENGTH = 8  # of a block's value; a shorter one may be an ordinary word

CLEAR_TEXT = (
    "{} has stored the secret {} in clear text, where every user of the server can read it. Replace the secret, and "
    "refer to a Secret block instead; see docs/clusters.md#secrets"
)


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
