"""The entries of prefect.yaml that ``pipelines.runtime.deploy`` can merge with a user's edits on the server."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, ValidationError

from pipelines.runtime.edits import with_variables
from pipelines.runtime.stored_secrets import without_references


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
    fields = with_variables(dict(template), variables)
    pool = without_references(fields.get("work_pool"))
    if "{{" in json.dumps({**fields, "work_pool": pool, "triggers": None}, default=str):  # events fill in the triggers
        return None
    try:
        return Entry.model_validate(fields)
    except ValidationError:
        return None
