"""MLflow's model registry: put models in, give them aliases, and find a model by any of its names.

A reference to a model is one of::

    models:/gwm@champion     the version that has an alias
    models:/gwm/3            a version
    runs:/0123abcd           the model of an MLflow run
    a path or URI            a folder with model.json, or the folder of a training run

In MLflow a model is a pyfunc folder that holds our two files and names ``tasks.served_model`` as its loader.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import tempfile
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from tasks.errors import ModelNotFoundError, StorageError
from tasks.release import VERSION
from tasks.settings import Settings
from tasks.storage import Location, location
from tasks.tracking._model_files import DESCRIPTION_FILE, WEIGHTS_FILE, is_model
from tasks.tracking._runs import TrackedRun, mlflow_client, mlflow_errors, open_run
from tasks.weights import model_location

CHAMPION = "champion"
"""Alias of the version in use. Retraining starts from it and replaces it if the result is better."""

PREVIOUS = "previous"
"""Alias of the version that was in use before it, to which ``gwm rollback`` returns."""

ARTIFACT_NAME = "model"
"""Artifact path of the pyfunc folder in a run: ``runs:/<id>/model``."""

MODELS_KEPT = 16
"""Fetched models that stay in the home folder, so that a new one every night does not fill the disk."""

_RUN_REFERENCE = re.compile(r"^runs:/(?P<run>[0-9a-zA-Z]+)(/.*)?$")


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
        """The version's name for users."""
        return f"models:/{self.name}/{self.version}"


def log_model(run: TrackedRun, package: Location) -> str:
    """Store the model of folder ``package`` with its run, without pickle; return ``runs:/<id>/model``.

    Doing it again replaces the files by the same ones.
    """
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", message=".*Any type hint is inferred as AnyType", category=UserWarning)
        import mlflow.pyfunc  # local: see mlflow_client in _runs.py

    with tempfile.TemporaryDirectory(prefix="gwm-model-") as folder:
        files, pyfunc = Path(folder) / "package", Path(folder) / "pyfunc"
        _copy(package, files)
        with mlflow_errors("package the model"):
            mlflow.pyfunc.save_model(
                str(pyfunc),
                loader_module="tasks.served_model",
                data_path=str(files),
                pip_requirements=[f"gwm=={VERSION}"],
            )
        run.log_folder(pyfunc, ARTIFACT_NAME)
    return f"runs:/{run.run_id}/{ARTIFACT_NAME}"


def register_model(settings: Settings, *, name: str, run_id: str) -> RegisteredModel:
    """Make the model that ``log_model`` stored a version of ``name``; a run's model becomes one version only."""
    versions = list_models(settings, name=name)
    for version in versions:
        if version.run_id == run_id:
            return version
    client = mlflow_client(settings)
    with mlflow_errors(f"register {name}"):
        if not versions and not client.search_registered_models(f"name='{name}'"):
            client.create_registered_model(name)
        root = client.get_run(run_id).info.artifact_uri
        return _registered(client.create_model_version(name, f"{root}/{ARTIFACT_NAME}", run_id))


def set_alias(settings: Settings, *, name: str, alias: str, version: int) -> None:
    """Move ``alias`` to a version: ``models:/name@alias`` is that version from now on."""
    with mlflow_errors(f"set alias {alias} of {name}"):
        mlflow_client(settings).set_registered_model_alias(name, alias, str(version))


def delete_version(settings: Settings, version: RegisteredModel) -> None:
    """Delete a version with its files and pictures; its run stays, with parameters and curves."""
    if version.run_id:
        open_run(settings, version.run_id).delete_files(ARTIFACT_NAME, "pictures")
    with mlflow_errors(f"delete {version.reference}"):
        mlflow_client(settings).delete_model_version(version.name, str(version.version))


def find_alias(settings: Settings, *, name: str, alias: str) -> RegisteredModel | None:
    """Return the version that has ``alias``; None when there is no such model or alias."""
    return next((model for model in list_models(settings, name=name) if alias in model.aliases), None)


def list_models(settings: Settings, *, name: str | None = None) -> tuple[RegisteredModel, ...]:
    """Return all registered versions, of one model or of all, by name and version."""
    client, found = mlflow_client(settings), []
    with mlflow_errors("list models"):
        for model in _every(client.search_registered_models, f"name='{name}'" if name else None):
            aliases = dict(client.get_registered_model(model.name).aliases)
            for version in _every(client.search_model_versions, f"name='{model.name}'"):
                own = sorted(alias for alias, number in aliases.items() if int(number) == int(version.version))
                found.append(_registered(version, own))
    return tuple(sorted(found, key=lambda model: (model.name, model.version)))


def find_version(reference: str, settings: Settings) -> RegisteredModel:
    """Return the version that ``models:/name@alias`` or ``models:/name/3`` names.

    Raises ModelNotFoundError that lists what exists.
    """
    name = re.split("[/@]", reference.removeprefix("models:/"))[0]
    for model in list_models(settings, name=name) if name and "'" not in name else ():
        if reference in (model.reference, *(f"models:/{name}@{alias}" for alias in model.aliases)):
            return model
    raise ModelNotFoundError(f"no model {reference!r} in {settings.tracking_uri}: expected {_existing(settings)}")


def versions_of_run(settings: Settings, run_id: str) -> tuple[RegisteredModel, ...]:
    """Return the registered versions of the model that a run trained; none where it was not registered."""
    return tuple(model for model in list_models(settings) if model.run_id == run_id)


def absolute_reference(reference: str) -> str:
    """Return the same reference without a relative path, which a process elsewhere would look for in its own folder."""
    return reference if reference.startswith(("models:/", "runs:/")) else location(reference).uri


def resolve_model(reference: str, settings: Settings) -> Path:
    """Return a local folder with the model's two files; remote ones are fetched into the home folder once.

    Raises ModelNotFoundError that lists what exists.
    """
    if reference.startswith("models:/"):
        return _fetch_from_mlflow(find_version(reference, settings).artifact_uri, reference, settings)
    if run := _RUN_REFERENCE.match(reference):
        try:
            with mlflow_errors(f"find run {run['run']}"):
                root = mlflow_client(settings).get_run(run["run"]).info.artifact_uri
        except StorageError as error:
            raise ModelNotFoundError(f"no model at {reference}: {error}") from error
        return _fetch_from_mlflow(f"{root}/{ARTIFACT_NAME}", reference, settings)
    place = model_location(reference)
    for folder in (place, place / ARTIFACT_NAME):
        if is_model(folder) and folder.is_local:
            return folder.local_path
        if is_model(folder):
            key = (folder / DESCRIPTION_FILE).read_bytes()
            return _fetched_once(key, settings, partial(_copy, folder))
    raise ModelNotFoundError(
        f"no model at {place.uri}: expected a folder with {DESCRIPTION_FILE}, the folder of a finished training run, "
        f"or one of {_existing(settings)}"
    )


def _fetch_from_mlflow(uri: str, reference: str, settings: Settings) -> Path:
    def download(target: Path) -> None:
        import mlflow.artifacts  # local: see mlflow_client in _runs.py

        with mlflow_errors(f"fetch {uri}"):
            mlflow.artifacts.download_artifacts(
                artifact_uri=uri, dst_path=str(target), tracking_uri=settings.tracking_uri
            )

    try:
        fetched = _fetched_once(f"{settings.tracking_uri} {uri}".encode(), settings, download)
    except StorageError as error:
        raise ModelNotFoundError(
            f"no model at {reference!r}: {error}; expected a run that trained to its end, or {_existing(settings)}"
        ) from error
    found = next(iter(sorted(fetched.rglob(DESCRIPTION_FILE))), None)
    if found is None:
        raise ModelNotFoundError(f"{reference!r} holds no {DESCRIPTION_FILE}: it was not logged by this project")
    return found.parent


def _fetched_once(key: bytes, settings: Settings, fetch: Callable[[Path], None]) -> Path:
    """Return the folder that ``fetch`` fills, in the home folder under the hash of ``key``; it appears complete."""
    target = settings.home_path / "models" / hashlib.sha256(key).hexdigest()[:16]
    if target.exists():
        target.touch()  # the least recently used are forgotten
    else:
        target.parent.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".fetch-", dir=target.parent) as folder:
            whole = Path(folder) / "whole"
            whole.mkdir()
            fetch(whole)
            try:
                whole.rename(target)
            except OSError:
                if not target.exists():  # else another process was faster
                    raise
        fetched = sorted(target.parent.glob("[0-9a-f]*"), key=lambda folder: folder.stat().st_mtime)
        for old in fetched[:-MODELS_KEPT]:
            shutil.rmtree(old, ignore_errors=True)
    return target


def _every(search: Callable[..., Any], condition: str | None) -> Iterator[Any]:
    """Yield what a search of MLflow finds, page after page."""
    page = search(condition)
    yield from page
    while page.token:
        page = search(condition, page_token=page.token)
        yield from page


def _existing(settings: Settings) -> str:
    models = list_models(settings)
    names = [f"models:/{model.name}@{alias}" for model in models for alias in model.aliases]
    names += [model.reference for model in models]
    return ", ".join(names) or "a registered model, of which there is none yet: train one with --register NAME"


def _copy(package: Location, target: Path) -> None:
    for name in (WEIGHTS_FILE, DESCRIPTION_FILE):  # the description last, as it publishes the model
        (location(target) / name).write_bytes((package / name).read_bytes())


def _registered(version: Any, aliases: Any = ()) -> RegisteredModel:
    return RegisteredModel(
        name=version.name,
        version=int(version.version),
        run_id=version.run_id or None,
        artifact_uri=version.source,
        aliases=tuple(aliases),
    )
