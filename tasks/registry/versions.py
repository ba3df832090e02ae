"""The versions in MLflow's model registry and their aliases. Nothing here reads a model, or imports torch."""

from __future__ import annotations

import json
import os
import re
import sqlite3
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, urlopen

from tasks.base.errors import ModelNotFoundError
from tasks.base.settings import Settings, bypass_proxy_for_loopback
from tasks.registry.moved_home import follow_moved_home
from tasks.registry.runs import ARTIFACT_NAME, mlflow_client, mlflow_errors, open_run
from tasks.registry.upgrade import make_safe, repair_store_once

RIVAL = "detector"
"""The part of a default training's run that has its second model: ``runs:/<id>/detector/model``."""

CHAMPION = "champion"
"""Alias of the version in use. Retraining starts from it and replaces it if the result is better."""

PREVIOUS = "previous"
"""Alias of the preceding champion, which ``gwm rollback`` restores."""

NO_MODEL_TAG = "gwm.no_model"

_REFERENCE = re.compile(r"models:/(?P<name>[^/@]+)(?:@(?P<alias>[^/@]+)|/(?P<version>[1-9][0-9]{0,8}))")
_TIMEOUT_SECONDS = 2.0


@dataclass(frozen=True, kw_only=True)
class RegisteredModel:
    """One version of a model in the registry."""

    name: str
    version: int
    run_id: str | None
    artifact_uri: str
    aliases: tuple[str, ...] = ()

    @property
    def reference(self) -> str:
        """The model reference of this version."""
        return f"models:/{self.name}/{self.version}"


def is_no_model(settings: Settings, model: RegisteredModel) -> bool:
    """Return whether ``register_no_model`` made this version."""
    return model.run_id is not None and NO_MODEL_TAG in open_run(settings, model.run_id).tags()


def camera_model_name(name: str) -> str:
    """Return the name of the real-time model that is retrained beside a model which can not run on a stream."""
    return f"{name}-cameras"


def warn_if_unsafe(reference: str, uri: str, settings: Settings) -> None:
    """Repair a version if serving it would install ``gwm`` from PyPI, and warn if that fails."""
    if run_id := find_version(reference, settings).run_id:
        make_safe(run_id, uri, settings)


def _open_store(settings: Settings) -> None:
    """Bring a store up to date that was moved, or that an earlier release has written."""

    def models() -> list[tuple[str, str]]:
        client = mlflow_client(settings)
        with mlflow_errors("list models"):
            return [(each.run_id, each.source) for each in _every(client.search_model_versions, None) if each.run_id]

    follow_moved_home(settings)
    repair_store_once(settings, models)


def set_alias(settings: Settings, *, name: str, alias: str, version: int) -> None:
    """Point ``models:/name@alias`` at a version."""
    with mlflow_errors(f"set alias {alias} of {name}"):
        mlflow_client(settings).set_registered_model_alias(name, alias, str(version))


def delete_version(settings: Settings, version: RegisteredModel) -> None:
    """Delete a version with its files and pictures; its run keeps parameters and metrics."""
    if version.run_id:
        open_run(settings, version.run_id).delete_files(ARTIFACT_NAME, "pictures", RIVAL)
    with mlflow_errors(f"delete {version.reference}"):
        mlflow_client(settings).delete_model_version(version.name, str(version.version))


def find_alias(settings: Settings, *, name: str, alias: str) -> RegisteredModel | None:
    """Return the version that has ``alias``; None when there is no such model or alias."""
    return next((model for model in list_models(settings, name=name) if alias in model.aliases), None)


def list_models(settings: Settings, *, name: str | None = None) -> tuple[RegisteredModel, ...]:
    """Return all registered versions, of one model or of all, by name and version."""
    _open_store(settings)
    client = mlflow_client(settings)
    found = []
    with mlflow_errors("list models"):
        for model in _every(client.search_registered_models, f"name='{name}'" if name else None):
            aliases = dict(client.get_registered_model(model.name).aliases)
            for version in _every(client.search_model_versions, f"name='{model.name}'"):
                own = [alias for alias, number in aliases.items() if int(number) == int(version.version)]
                found.append(as_registered(model.name, version.version, version.run_id, version.source, own))
    return tuple(sorted(found, key=lambda model: (model.name, model.version)))


def find_version(reference: str, settings: Settings) -> RegisteredModel:
    """Return the version that ``models:/name@alias`` or ``models:/name/3`` names.

    Raises ModelNotFoundError, which lists the existing models.
    """
    _open_store(settings)
    if found := quick_version(reference, settings.tracking_uri):
        return found
    name = re.split("[/@]", reference.removeprefix("models:/"))[0]
    for model in list_models(settings, name=name) if name and "'" not in name else ():
        if reference in (model.reference, *(f"models:/{name}@{alias}" for alias in model.aliases)):
            return model
    raise ModelNotFoundError(f"no model {reference!r} in {settings.tracking_uri}: expected {existing_models(settings)}")


def versions_of_run(settings: Settings, run_id: str) -> tuple[RegisteredModel, ...]:
    """Return the registered versions of the model that a run trained."""
    return tuple(model for model in list_models(settings) if model.run_id == run_id)


def _every(search: Callable[..., Any], condition: str | None) -> Iterator[Any]:
    """Yield all pages of an MLflow search."""
    page = search(condition)
    yield from page
    while page.token:
        page = search(condition, page_token=page.token)
        yield from page


def existing_models(settings: Settings) -> str:
    """List the registered references, for a message."""
    models = list_models(settings)
    names = [f"models:/{model.name}@{alias}" for model in models for alias in model.aliases]
    names += [model.reference for model in models]
    return ", ".join(names) or "a registered model, of which there is none yet: train one with --register NAME"


def as_registered(
    name: str, version: int | str, run_id: str | None, source: str, aliases: Iterable[str] = ()
) -> RegisteredModel:
    """Convert the fields of a model version of MLflow."""
    own = tuple(sorted(aliases))
    return RegisteredModel(name=name, version=int(version), run_id=run_id or None, artifact_uri=source, aliases=own)


def quick_version(reference: str, tracking_uri: str) -> RegisteredModel | None:
    """Look up a version without MLflow's client, whose import and start take several seconds.

    The registry is asked every time, because aliases move and versions are deleted. Returns None for whatever is
    unusual, such as a token, another database or another schema, which is left to the client.
    """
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


def _from_database(file: Path, query: dict[str, str]) -> RegisteredModel:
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
    return as_registered(name, version, run_id, source, own)


def _from_server(tracking_uri: str, query: dict[str, str]) -> RegisteredModel:
    bypass_proxy_for_loopback()
    route = "registered-models/alias" if "alias" in query else "model-versions/get"
    request = Request(f"{tracking_uri.rstrip('/')}/api/2.0/mlflow/{route}?{urlencode(query)}")
    user, password = (os.environ.get(f"MLFLOW_TRACKING_{part}") for part in ("USERNAME", "PASSWORD"))
    if user and password:
        request.add_unredirected_header("Authorization", f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}")
    with urlopen(request, timeout=_TIMEOUT_SECONDS) as reply:
        found = json.load(reply)["model_version"]
    aliases = found.get("aliases", ())
    return as_registered(found["name"], found["version"], found.get("run_id"), found["source"], aliases)
