"""MLflow's model registry: register models, set their aliases, and resolve model references.

A model reference is one of::

    realtime                 the bundled real-time model
    models:/gwm@champion     the version that has an alias
    models:/gwm/3            a version
    runs:/0123abcd           the model of an MLflow run
    a path or URI            a folder with model.json, or the folder of a training run
"""

from __future__ import annotations

import hashlib
import logging
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

from tasks.errors import ModelNotFoundError, StorageError
from tasks.registry._bundled import NO_MODEL, REALTIME, bundled_files, is_bundled, no_model_files
from tasks.registry._model_files import DESCRIPTION_FILE, copy_model, is_model
from tasks.registry._moved_home import follow_moved_home
from tasks.registry._pyfunc import ARTIFACT_NAME, log_model
from tasks.registry._quick_lookup import quick_version
from tasks.registry._runs import find_or_create_run, mlflow_client, mlflow_errors, open_run
from tasks.settings import Settings
from tasks.storage import location
from tasks.weights import model_location

logger = logging.getLogger(__name__)

CHAMPION = "champion"
"""Alias of the version in use. Retraining starts from it and replaces it if the result is better."""

PREVIOUS = "previous"
"""Alias of the preceding champion, which ``gwm rollback`` restores."""

MODELS_KEPT = 16
"""Size of the cache of downloaded models in the home folder; nightly retraining would otherwise fill the disk."""

_NO_MODEL_TAG = "gwm.no_model"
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
        """The model reference of this version."""
        return f"models:/{self.name}/{self.version}"


def register_model(settings: Settings, *, name: str, run_id: str) -> RegisteredModel:
    """Register the model that ``log_model`` stored in a run as a version of ``name``; idempotent."""
    versions = list_models(settings, name=name)
    for version in versions:
        if version.run_id == run_id:
            return version
    client = mlflow_client(settings)
    with mlflow_errors(f"register {name}"):
        source = f"{client.get_run(run_id).info.artifact_uri}/{ARTIFACT_NAME}"
        _repair(run_id, source, settings)  # an earlier release may have logged it
        if not versions and not client.search_registered_models(f"name='{name}'"):
            client.create_registered_model(name)
        return _registered(client.create_model_version(name, source, run_id))


def register_no_model(settings: Settings, *, name: str, realtime: bool = False) -> RegisteredModel:
    """Register the bundled weights as a version of ``name``; idempotent.

    Its masks are those without a model, or those of the bundled ``realtime`` model.
    """
    files = bundled_files() if realtime else no_model_files()
    identity = f"{NO_MODEL}-{hashlib.sha256(files[DESCRIPTION_FILE] + name.encode()).hexdigest()[:12]}"
    run = find_or_create_run(settings, identity, tags={_NO_MODEL_TAG: True}, params={})
    log_model(run, location(_cached(files[DESCRIPTION_FILE], settings, partial(_write_files, files))))
    run.set_status("FINISHED")
    return register_model(settings, name=name, run_id=run.run_id)


def is_no_model(settings: Settings, model: RegisteredModel) -> bool:
    """Return whether ``register_no_model`` made this version."""
    return model.run_id is not None and _NO_MODEL_TAG in open_run(settings, model.run_id).tags()


def camera_model_name(name: str) -> str:
    """Return the name of the real-time model that is retrained beside a model which can not run on a stream."""
    return f"{name}-cameras"


def repair_models(settings: Settings) -> list[RegisteredModel]:
    """Repackage, in place, the versions that require ``gwm`` from PyPI, and return them; weights do not change."""
    unsafe = [model for model in list_models(settings) if _requires_pypi_gwm(model.artifact_uri, settings)]
    return [model for model in unsafe if model.run_id and _repair(model.run_id, model.artifact_uri, settings)]


def _repair(run_id: str, uri: str, settings: Settings) -> bool:
    """Log a run's model again if it requires ``gwm``; return whether the model at ``uri`` is safe now."""
    if not _requires_pypi_gwm(uri, settings):
        return True
    log_model(open_run(settings, run_id), location(_download(uri, f"runs:/{run_id}", settings)))
    return not _requires_pypi_gwm(uri, settings)


def _requires_pypi_gwm(uri: str, settings: Settings) -> bool:
    """Return whether a logged model lists ``gwm`` in its requirements, as those of releases up to 0.2.0 do."""
    import mlflow.artifacts  # local: see mlflow_client in _runs.py

    with suppress(StorageError), mlflow_errors(f"read {uri}"), tempfile.TemporaryDirectory() as folder:
        file = mlflow.artifacts.download_artifacts(
            f"{uri}/requirements.txt", dst_path=folder, tracking_uri=settings.tracking_uri
        )
        return _lists_gwm(Path(file))
    return False


def _lists_gwm(requirements: Path) -> bool:
    return re.search(r"^gwm(==|$)", requirements.read_text(), re.MULTILINE) is not None


def warn_if_unsafe(reference: str, uri: str, settings: Settings) -> None:
    """Warn, once per process and model, if serving the model at ``uri`` would install ``gwm`` from PyPI."""
    if _requires_pypi_gwm(uri, settings):
        _warn_once(reference, uri)


@cache
def _warn_once(reference: str, uri: str) -> None:
    logger.warning(
        "%s was logged by an earlier release and lists `gwm` in its requirements. On PyPI that is an unrelated "
        "package, which `mlflow models serve` would install: run `gwm repair-models` first",
        reference,
    )


def set_alias(settings: Settings, *, name: str, alias: str, version: int) -> None:
    """Point ``models:/name@alias`` at a version."""
    with mlflow_errors(f"set alias {alias} of {name}"):
        mlflow_client(settings).set_registered_model_alias(name, alias, str(version))


def delete_version(settings: Settings, version: RegisteredModel) -> None:
    """Delete a version with its files and pictures; its run keeps parameters and metrics."""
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

    Raises ModelNotFoundError, which lists the existing models.
    """
    follow_moved_home(settings)
    if fields := quick_version(reference, settings.tracking_uri):
        return RegisteredModel(**fields)
    name = re.split("[/@]", reference.removeprefix("models:/"))[0]
    for model in list_models(settings, name=name) if name and "'" not in name else ():
        if reference in (model.reference, *(f"models:/{name}@{alias}" for alias in model.aliases)):
            return model
    raise ModelNotFoundError(f"no model {reference!r} in {settings.tracking_uri}: expected {_existing(settings)}")


def versions_of_run(settings: Settings, run_id: str) -> tuple[RegisteredModel, ...]:
    """Return the registered versions of the model that a run trained."""
    return tuple(model for model in list_models(settings) if model.run_id == run_id)


def absolute_reference(reference: str) -> str:
    """Make a relative path in a reference absolute, for processes that have another working directory."""
    return (
        reference if is_bundled(reference) or reference.startswith(("models:/", "runs:/")) else location(reference).uri
    )


def resolve_model(reference: str, settings: Settings) -> Path:
    """Return a local folder with the model's two files; remote models are cached in the home folder.

    Other machines may not see that folder: send them ``read_model_files(folder)``.
    Raises ModelNotFoundError, which lists the existing models.
    """
    if is_bundled(reference):
        files = bundled_files()
        return _cached(files[DESCRIPTION_FILE], settings, partial(_write_files, files))
    if reference == REALTIME:
        logger.warning("using the model in the folder ./realtime; rename it to use the bundled model of that name")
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
            return _cached(key, settings, partial(copy_model, folder))
    raise ModelNotFoundError(
        f"no model at {place.uri}: expected {REALTIME}, a folder with {DESCRIPTION_FILE}, the folder of a finished "
        f"training run, or one of {_existing(settings)}"
    )


def _write_files(files: Mapping[str, bytes], folder: Path) -> None:
    for name, content in files.items():
        (folder / name).write_bytes(content)


def _fetch_from_mlflow(uri: str, reference: str, settings: Settings) -> Path:
    folder = _download(uri, reference, settings)
    copy = folder.parents[1] / "requirements.txt"
    if not copy.is_file() or _lists_gwm(copy):  # a safe model stays safe, so MLflow need not be imported to ask
        warn_if_unsafe(reference, uri, settings)
    return folder


def _download(uri: str, reference: str, settings: Settings) -> Path:
    def download(target: Path) -> None:
        import mlflow.artifacts  # local: see mlflow_client in _runs.py

        with mlflow_errors(f"fetch {uri}"):
            mlflow.artifacts.download_artifacts(
                artifact_uri=uri, dst_path=str(target), tracking_uri=settings.tracking_uri
            )

    try:
        fetched = _cached(f"{settings.tracking_uri} {uri}".encode(), settings, download)
    except StorageError as error:
        raise ModelNotFoundError(
            f"no model at {reference!r}: {error}; expected a run that trained to its end, or {_existing(settings)}"
        ) from error
    found = next(iter(sorted(fetched.rglob(DESCRIPTION_FILE))), None)
    if found is None:
        raise ModelNotFoundError(f"{reference!r} holds no {DESCRIPTION_FILE}: it was not logged by this project")
    return found.parent


def _cached(key: bytes, settings: Settings, fetch: Callable[[Path], None]) -> Path:
    """Return the cache folder for ``key``. On a miss, ``fetch`` fills a temporary one that is renamed atomically."""
    target = settings.home_path / "models" / hashlib.sha256(key).hexdigest()[:16]
    if target.exists():
        target.touch()  # eviction is least recently used first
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
    """Yield all pages of an MLflow search."""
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


def _registered(version: Any, aliases: Any = ()) -> RegisteredModel:
    return RegisteredModel(
        name=version.name,
        version=int(version.version),
        run_id=version.run_id or None,
        artifact_uri=version.source,
        aliases=tuple(aliases),
    )
