"""MLflow's model registry: register models, and resolve model references, also those of the bundled weights.

A model reference is one of::

    realtime                 the bundled real-time model
    models:/gwm@champion     the version that has an alias
    models:/gwm/3            a version
    runs:/0123abcd           the model of an MLflow run
    runs:/0123abcd/detector  the detector that a default training has trained beside it
    a path or URI            a folder with model.json, or the folder of a training run
"""

from __future__ import annotations

import hashlib
import json
import logging
import re
import shlex
import shutil
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path

from safetensors.torch import load as load_safetensors
from safetensors.torch import save as save_safetensors

from model.methods.realtime import RealtimeConfig
from model.video.kinds import KindPrototypes
from tasks.base.errors import ModelNotFoundError, StorageError
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import (
    DESCRIPTION_FILE,
    WEIGHTS_FILE,
    DamagedModelError,
    ForeignModelError,
    ModelFiles,
    copy_model,
    is_model,
    read_description,
    read_model_files,
    verify_model,
)
from tasks.registry.pyfunc import log_model
from tasks.registry.runs import ARTIFACT_NAME, find_or_create_run, mlflow_client, mlflow_errors, open_run
from tasks.registry.upgrade import lists_gwm, make_safe
from tasks.registry.versions import (
    CHAMPION,
    NO_MODEL_TAG,
    PREVIOUS,
    RIVAL,
    RegisteredModel,
    as_registered,
    existing_models,
    find_alias,
    find_version,
    list_models,
)
from tasks.storage.location import location
from tasks.weights.bundled import DETECTOR_NETWORK, THINGS_MODEL, model_location

logger = logging.getLogger(__name__)

REALTIME = "realtime"

NO_MODEL = "no_model"
"""The experiment name of the model that runs the default pipeline unchanged."""

MODELS_KEPT = 16
"""Size of the cache of downloaded models in the home folder; nightly retraining would otherwise fill the disk."""

_RIVAL_MODEL = f"{RIVAL}/{ARTIFACT_NAME}"
_RUN_REFERENCE = re.compile(r"^runs:/(?P<run>[0-9a-zA-Z]+)(?P<path>/.*)?$")


def is_bundled(reference: str) -> bool:
    """Return whether a reference names the bundled model. A model in the folder ``./realtime`` takes precedence."""
    return reference == REALTIME and not any(map(is_model, (location(REALTIME), location(REALTIME) / ARTIFACT_NAME)))


def bundled_files() -> dict[str, bytes]:
    """Return the two files of the bundled model. They depend only on its weights, so its results can be reused."""
    state = load_safetensors(DETECTOR_NETWORK.read_bytes())
    for_masks = {name: value for name, value in state.items() if not name.startswith("detector")}
    weights = save_safetensors({f"network.{name}": value for name, value in for_masks.items()})
    experiment = ExperimentConfig(name=REALTIME, method=RealtimeConfig())
    description = {
        "format": 1,
        "experiment": experiment.model_dump(mode="json", include={"name", "method"}),
        "provenance": {},
        "weights_sha256": hashlib.sha256(weights).hexdigest(),
    }
    return {WEIGHTS_FILE: weights, DESCRIPTION_FILE: json.dumps(description, indent=2).encode()}


def realtime_files() -> ModelFiles:
    """Return the bundled real-time model in memory."""
    files = bundled_files()
    folder = location(DETECTOR_NETWORK.parent)
    return ModelFiles(folder=folder, description=json.loads(files[DESCRIPTION_FILE]), weights=files[WEIGHTS_FILE])


def no_model_files() -> dict[str, bytes]:
    """Return the two files of ``NO_MODEL``: an objectness model whose name selects the default pipeline."""
    head = read_model_files(str(THINGS_MODEL))
    experiment = {**head.description["experiment"], "name": NO_MODEL}
    description = {**head.description, "experiment": experiment, "provenance": {}}
    return {WEIGHTS_FILE: head.weights, DESCRIPTION_FILE: json.dumps(description, indent=2).encode()}


def register_model(settings: Settings, *, name: str, run_id: str) -> RegisteredModel:
    """Register the model that ``log_model`` stored in a run as a version of ``name``; idempotent."""
    return register_logged(settings, name=name, logged_model=f"runs:/{run_id}")


def register_logged(settings: Settings, *, name: str, logged_model: str) -> RegisteredModel:
    """Like ``register_model``, for the reference that ``log_model`` has returned."""
    run = _RUN_REFERENCE.match(logged_model)
    assert run
    run_id = run["run"]
    artifact = _artifact_of(run)
    versions = list_models(settings, name=name)
    for version in versions:
        if version.run_id == run_id and version.artifact_uri.endswith(_RIVAL_MODEL) == (artifact != ARTIFACT_NAME):
            return version
    client = mlflow_client(settings)
    with mlflow_errors(f"register {name}"):
        source = f"{client.get_run(run_id).info.artifact_uri}/{artifact}"
        make_safe(run_id, source, settings)  # an earlier release may have logged it
        if not versions and not client.search_registered_models(f"name='{name}'"):
            client.create_registered_model(name)
        created = client.create_model_version(name, source, run_id)
    return as_registered(name, created.version, run_id, created.source)


def _artifact_of(run: re.Match[str]) -> str:
    return _RIVAL_MODEL if f"{run['path']}/".startswith(f"/{RIVAL}/") else ARTIFACT_NAME


def register_no_model(settings: Settings, *, name: str, realtime: bool = False) -> RegisteredModel:
    """Register the bundled weights as a version of ``name``; idempotent.

    Its masks are those without a model, or those of the bundled ``realtime`` model.
    """
    files = bundled_files() if realtime else no_model_files()
    identity = f"{NO_MODEL}-{hashlib.sha256(files[DESCRIPTION_FILE] + name.encode()).hexdigest()[:12]}"
    run = find_or_create_run(settings, identity, tags={NO_MODEL_TAG: True}, params={})
    log_model(run, location(_cached_files(files, settings)))
    run.set_status("FINISHED")
    return register_model(settings, name=name, run_id=run.run_id)


def register_with_kinds(settings: Settings, model: RegisteredModel, kinds: KindPrototypes) -> RegisteredModel:
    """Register a copy of a version with these kinds, in a run with the tags of the original's; idempotent."""
    original = read_model_files(str(resolve_model(model.reference, settings)))
    description = json.dumps({**original.description, "kinds": asdict(kinds)}, indent=2).encode()
    tags = open_run(settings, model.run_id).tags() if model.run_id else {}
    kept = {key: value for key, value in tags.items() if key.startswith("gwm.dataset") or key == NO_MODEL_TAG}
    identity = f"kinds-{hashlib.sha256(description + model.reference.encode()).hexdigest()[:12]}"
    run = find_or_create_run(settings, identity, tags=kept | {"gwm.copy_of": model.reference}, params={})
    log_model(run, location(_cached_files({WEIGHTS_FILE: original.weights, DESCRIPTION_FILE: description}, settings)))
    run.set_status("FINISHED")
    return register_model(settings, name=model.name, run_id=run.run_id)


def absolute_reference(reference: str) -> str:
    """Make a relative path in a reference absolute, for processes that have another working directory."""
    return location(reference).uri if is_path(reference) else reference


def is_path(reference: str) -> bool:
    """Return whether a reference is a path or URI, and names neither the bundled model nor one in MLflow."""
    return not (is_bundled(reference) or reference.startswith(("models:/", "runs:/")))


def resolve_model(reference: str, settings: Settings) -> Path:
    """Return a local folder with the model's two files; remote models are cached in the home folder.

    Other machines may not see that folder: send them ``read_model_files(folder)``.
    Raises ModelNotFoundError, which lists the existing models, or WeightsError if the files are missing or damaged.
    """
    if is_bundled(reference):
        return _cached_files(bundled_files(), settings)
    if reference == REALTIME:
        logger.warning("using the model in the folder ./realtime; rename it to use the bundled model of that name")
    if reference.startswith("models:/"):
        return _fetch_version(find_version(reference, settings), settings)
    if run := _RUN_REFERENCE.match(reference):
        try:
            with mlflow_errors(f"find run {run['run']}"):
                root = mlflow_client(settings).get_run(run["run"]).info.artifact_uri
        except StorageError as error:
            raise ModelNotFoundError(f"no model at {reference}: {error}") from error
        return _fetch_from_mlflow(run["run"], f"{root}/{_artifact_of(run)}", reference, settings)
    place = model_location(reference)
    for folder in (place, place / ARTIFACT_NAME, place / "data" / "package"):  # the last is MLflow's layout
        if is_model(folder) and folder.is_local:
            return folder.local_path
        if is_model(folder):
            key = json.dumps(read_description(folder)).encode()
            return _cached(key, settings, partial(copy_model, folder), stored_at=folder.uri)
    raise ModelNotFoundError(
        f"no model at {place.uri}: expected {REALTIME}, a folder with {DESCRIPTION_FILE}, the folder of a finished "
        f"training run, or one of {existing_models(settings)}"
    )


def find_damage(reference: str, settings: Settings) -> str | None:
    """Return what is wrong with the stored files of a model; None if they are whole, or can not be checked now."""
    with suppress(ModelNotFoundError, StorageError):
        try:
            resolve_model(reference, settings)
        except DamagedModelError as error:
            return None if isinstance(error, ForeignModelError) else error.damage
    return None


def _fetch_version(version: RegisteredModel, settings: Settings) -> Path:
    try:
        return _fetch_from_mlflow(version.run_id, version.artifact_uri, version.reference, settings)
    except ForeignModelError:
        raise
    except DamagedModelError as error:
        raise DamagedModelError(error.damage, _way_on(version, settings)) from error


def _way_on(lost: RegisteredModel, settings: Settings) -> str:
    """Return what a user can do about a version whose files are missing or damaged."""
    if CHAMPION not in lost.aliases:
        return "restore the files from a backup, or use another version"
    advice = f"restore the files from a backup, or train a new champion by `gwm retrain` with `--register {lost.name}`"
    previous = find_alias(settings, name=lost.name, alias=PREVIOUS)
    if previous and previous.version != lost.version and not find_damage(previous.reference, settings):
        return f"{advice}, or return to version {previous.version} by `gwm rollback {shlex.quote(lost.name)}`"
    return advice


def _cached_files(files: Mapping[str, bytes], settings: Settings) -> Path:
    """Return a folder of the cache with these files of a model."""

    def write(folder: Path) -> None:
        for name, content in files.items():
            (folder / name).write_bytes(content)

    return _cached(files[DESCRIPTION_FILE], settings, write)


def _fetch_from_mlflow(run_id: str | None, uri: str, reference: str, settings: Settings) -> Path:
    folder = _download(uri, reference, settings)
    copy = folder.parents[1] / "requirements.txt"
    if run_id and copy.is_file() and lists_gwm(copy) and make_safe(run_id, uri, settings):
        copy.unlink(missing_ok=True)  # so that the next call need not import MLflow to ask
    return folder


def _download(uri: str, reference: str, settings: Settings) -> Path:
    def download(target: Path) -> None:
        import mlflow.artifacts  # local: see runs.py

        try:
            with mlflow_errors(f"fetch {uri}"):
                mlflow.artifacts.download_artifacts(uri, dst_path=str(target), tracking_uri=settings.tracking_uri)
        except StorageError:
            with mlflow_errors(f"list {uri}"):  # which succeeds if the store is reachable
                if mlflow.artifacts.list_artifacts(uri, tracking_uri=settings.tracking_uri):
                    raise

    try:
        return _cached(f"{settings.tracking_uri} {uri}".encode(), settings, download, stored_at=uri)
    except StorageError as error:
        raise ModelNotFoundError(f"no model at {reference!r}: {error}") from error
    except ForeignModelError:
        raise
    except DamagedModelError as error:
        advice = "expected a run that trained to its end, or its files restored from a backup"
        raise DamagedModelError(f"the files of {reference} are missing or damaged: {error.damage}", advice) from error


def _cached(key: bytes, settings: Settings, fetch: Callable[[Path], None], stored_at: str | None = None) -> Path:
    """Return the folder of the model that is cached under ``key``.

    If it is absent or damaged, ``fetch`` fills a temporary folder, which is verified and renamed atomically. Errors
    name the files in ``stored_at``.
    """
    target = settings.home_path / "models" / hashlib.sha256(key).hexdigest()[:16]
    if target.exists():
        with suppress(DamagedModelError):
            found = _verified(target)
            target.touch()  # eviction is least recently used first
            return found
        shutil.rmtree(target, ignore_errors=True)
    target.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".fetch-", dir=target.parent) as folder:
        whole = Path(folder) / "whole"
        whole.mkdir()
        fetch(whole)
        found = _verified(whole, stored_at).relative_to(whole)
        try:
            whole.rename(target)
        except OSError:
            if not target.exists():  # else another process was faster
                raise
    fetched = sorted(target.parent.glob("[0-9a-f]*"), key=lambda folder: folder.stat().st_mtime)
    for old in fetched[:-MODELS_KEPT]:
        shutil.rmtree(old, ignore_errors=True)
    return target / found


def _verified(copy: Path, stored_at: str | None = None) -> Path:
    """Return the model's folder within a copy of ``stored_at``; raises DamagedModelError unless it is whole."""
    description = min(copy.rglob(DESCRIPTION_FILE), default=None)
    if description is None:
        raise DamagedModelError(f"{stored_at or copy} holds no {DESCRIPTION_FILE}")
    try:
        verify_model(location(description.parent))
    except DamagedModelError as error:
        root = copy / ARTIFACT_NAME if (copy / ARTIFACT_NAME).is_dir() else copy  # MLflow may keep the last folder
        raise type(error)(error.damage.replace(str(root), stored_at or str(root)), error.args[1]) from error
    return description.parent
