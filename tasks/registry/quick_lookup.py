"""Looks up a registered model without MLflow's client, whose import and start take several seconds.

The registry is asked every time, because aliases move and versions are deleted. Whatever is unusual here, such as
a token, another database or another schema, is left to the client.
"""

from __future__ import annotations

import json
import os
import re
import sqlite3
from base64 import b64encode
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, urlopen

from tasks.base.settings import bypass_proxy_for_loopback

_REFERENCE = re.compile(r"models:/(?P<name>[^/@]+)(?:@(?P<alias>[^/@]+)|/(?P<version>[1-9][0-9]{0,8}))")
_TIMEOUT_SECONDS = 2.0


def quick_version(reference: str, tracking_uri: str) -> dict[str, Any] | None:
    """Return the fields of the ``RegisteredModel`` that a reference names; None if MLflow's client has to find it."""
    wanted = _REFERENCE.fullmatch(reference)
    server = urlsplit(tracking_uri)
    if wanted is None or os.environ.get("MLFLOW_WORKSPACE"):
        return None
    query = {key: value for key, value in wanted.groupdict().items() if value}
    with suppress(OSError, HTTPException, sqlite3.Error, ValueError, LookupError, TypeError):
        if server.scheme == "sqlite":
            return _from_database(Path(tracking_uri.removeprefix("sqlite:///")), query)
        if server.scheme in ("http", "https") and "@" not in tracking_uri:
            return _from_server(tracking_uri, query)
    return None


def _from_database(file: Path, query: dict[str, str]) -> dict[str, Any]:
    name = query["name"]
    place = f"{file.absolute().as_uri()}?mode=ro"
    with closing(sqlite3.connect(place, _TIMEOUT_SECONDS, uri=True)) as database:
        aliases = dict(database.execute("SELECT alias, version FROM registered_model_aliases WHERE name = ?", [name]))
        version = int(query.get("version") or aliases[query["alias"]])
        ((run_id, source),) = database.execute(
            "SELECT run_id, source FROM model_versions "
            "WHERE name = ? AND version = ? AND current_stage != 'Deleted_Internal'",
            [name, version],
        )
    own = [alias for alias, number in aliases.items() if int(number) == version]
    return _fields({"name": name, "version": version, "run_id": run_id, "source": source, "aliases": own})


def _from_server(tracking_uri: str, query: dict[str, str]) -> dict[str, Any]:
    bypass_proxy_for_loopback()
    route = "registered-models/alias" if "alias" in query else "model-versions/get"
    address = f"{tracking_uri.rstrip('/')}/api/2.0/mlflow/{route}?{urlencode(query)}"
    request = Request(address)
    user, password = (os.environ.get(f"MLFLOW_TRACKING_{part}") for part in ("USERNAME", "PASSWORD"))
    if user and password:
        request.add_unredirected_header("Authorization", f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}")
    with urlopen(request, timeout=_TIMEOUT_SECONDS) as reply:
        return _fields(json.load(reply)["model_version"])


def _fields(version: dict[str, Any]) -> dict[str, Any]:
    return {
        "name": version["name"],
        "version": int(version["version"]),
        "run_id": version.get("run_id") or None,
        "artifact_uri": version["source"],
        "aliases": tuple(sorted(version.get("aliases", ()))),
    }
