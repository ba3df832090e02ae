"""Import checkpoints that other projects released, and our own models from other machines.

============================  ====================================================================================
a file with                   becomes
============================  ====================================================================================
a released GWM head           a model in MLflow, together with the DINO weights that it was trained on
a released AMD or RCF         a model in MLflow
a backbone                    weights under a name: DINO ViT, Swin (MoBY too) or ResNet (DenseCL too)
a folder of one of our models the same model in this MLflow
============================  ====================================================================================

The kind of checkpoint and its sizes are inferred from tensor names and shapes; nothing in a file is executed.
"""

from __future__ import annotations

import hashlib
import re
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from torch import Tensor

from model.methods import build_method
from model.methods.base import Method
from model.methods.released import ReleasedModel, read_released
from model.networks.pretrained import convert_backbone, recognise_backbone
from model.weights import fit_state_dict, load_state_dict, save_state_dict, sha256_of
from tasks.base.errors import ConfigError, InputError, WeightsError
from tasks.base.release import code_version
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.registry.model_files import LoadedModel, Provenance, load_model, pack_weights, save_model
from tasks.registry.pyfunc import log_model
from tasks.registry.registry import is_path, register_model, resolve_model
from tasks.registry.runs import find_or_create_run, flatten
from tasks.storage.location import Location, location, temporary_beside
from tasks.weights.catalogue import NAMED_WEIGHTS
from tasks.weights.features import Backbone, load_backbone
from tasks.weights.fetch import IMPORTED_NAME, LocalWeights, fetch_weights, imported_path


@dataclass(frozen=True, kw_only=True)
class ImportRequest:
    """A checkpoint to import.

    Attributes:
        source: A file, a folder with one of our models, or any reference that ``tasks.weights`` accepts.
        sha256: Expected hash of the source.
        register_as: Name of the model in MLflow, or of the backbone among the named weights.
        out: Folder that gets a copy of a model, or that a backbone is written to instead of the weights cache.
        backbone: Reference of the weights that a GWM head was trained on.
    """

    source: str
    sha256: str | None = None
    register_as: str | None = None
    out: str | None = None
    backbone: str | None = None
    backbone_sha256: str | None = None


@dataclass(frozen=True, kw_only=True)
class ImportedCheckpoint:
    """An imported checkpoint: ``reference`` is the value for ``--model`` or ``backbone_weights``."""

    kind: str
    reference: str
    sha256: str
    stored_at: str
    mlflow_run: str | None = None


def import_checkpoint(request: ImportRequest, settings: Settings) -> ImportedCheckpoint:
    """Identify a checkpoint, and store it as a model in MLflow or as named weights.

    Raises:
        WeightsError: The file is unreadable, of an unknown kind, or does not match its network exactly.
        ModelNotFoundError: The folder holds no model.
    """
    if not is_path(request.source) or location(request.source).is_folder():
        return _import_model(request, settings)
    file = fetch_weights(request.source, request.sha256, cache=settings.weights_path)
    state = load_state_dict(file.path)
    released = read_released(state, request.source)
    if released is not None:
        return _import_released(request, file, released, settings)
    if recognise_backbone(state) is not None:
        return _import_backbone(request, file, state, settings)
    hint = "; give the folder that holds it with model.json" if any(n.startswith("network.") for n in state) else ""
    raise WeightsError(
        f"{request.source} is of no kind that is known here, its names begin with {', '.join(list(state)[:3])}: "
        f"expected a released GWM, AMD or RCF, a DINO ViT, Swin or ResNet-50, or a model folder of ours{hint}"
    )


def _import_released(
    request: ImportRequest, file: LocalWeights, released: ReleasedModel, settings: Settings
) -> ImportedCheckpoint:
    origin = f"{request.source} (SHA-256 {file.sha256})"
    weights = released.weights
    if released.outside is None:
        _reject_backbone_option(request, "a whole model")
    chosen = [f"{released.backbone_key}={request.backbone}"] if request.backbone else []
    try:
        experiment = resolve_experiment(released.settings, chosen)
    except ConfigError as error:
        raise WeightsError(f"{request.source} has sizes that no network here has: {error}") from error
    method = build_method(experiment.method)
    if released.outside is not None:
        backbones: list[Backbone] = []

        def fetch(reference: str, sha256: str | None, networks: Sequence[str]) -> Mapping[str, Tensor]:
            sha256 = request.backbone_sha256 or sha256
            backbones.append(load_backbone(reference, sha256, networks=tuple(networks), cache=settings.weights_path))
            return backbones[0].state

        method.load_pretrained(fetch)
        origin += f" on {backbones[0].source} (SHA-256 {backbones[0].sha256})"
        outside = {name: value for name, value in method.state_dict().items() if name.startswith(released.outside)}
        weights = {**outside, **weights}
    fit_state_dict(method, weights, request.source)
    return _log(method.eval(), experiment, origin, request, settings)


def _import_model(request: ImportRequest, settings: Settings) -> ImportedCheckpoint:
    _reject_backbone_option(request, "a model of ours")
    loaded = load_model(str(resolve_model(request.source, settings)))  # refuses what does not fit or was altered
    if request.sha256 is not None and request.sha256.strip().lower() != loaded.weights_sha256:
        raise WeightsError(
            f"{request.source} has weights of SHA-256 {loaded.weights_sha256}, expected {request.sha256}"
        )
    origin = f"{request.source} (SHA-256 {loaded.weights_sha256})"
    return _log(loaded.method, loaded.experiment, origin, request, settings, trained=loaded)


def _log(
    method: Method,
    experiment: ExperimentConfig,
    origin: str,
    request: ImportRequest,
    settings: Settings,
    trained: LoadedModel | None = None,
) -> ImportedCheckpoint:
    """Log a model to its own MLflow run and register it. Importing it again reuses that run.

    Args:
        trained: The original if it is one of our models, whose provenance and segment roles are kept.
    """
    import_id = f"import-{experiment.fingerprint()}-{hashlib.sha256(pack_weights(method)).hexdigest()[:12]}"
    tags = {"gwm.imported_from": origin, "gwm.experiment": experiment.name, "gwm.code_version": code_version()}
    run = find_or_create_run(settings, import_id, tags=tags, params=flatten(experiment.model_dump(mode="json")))
    here = {"training_id": import_id, "mlflow_run_id": run.run_id, "code_version": code_version()}
    provenance = (trained.provenance if trained else Provenance()).model_copy(update={**here, "initial_model": origin})
    with tempfile.TemporaryDirectory(prefix="gwm-import-") as temporary:
        package = _folder(temporary if request.out is None else request.out)
        roles = trained.roles if trained else None
        digest = save_model(package, method, experiment=experiment, provenance=provenance, roles=roles)
        reference = log_model(run, package)
    run.set_status("FINISHED")
    if request.register_as is not None:
        reference = register_model(settings, name=request.register_as, run_id=run.run_id).reference
    return ImportedCheckpoint(
        kind=f"model of experiment {experiment.name}",
        reference=reference,
        sha256=digest,
        stored_at=reference if request.out is None else package.uri,
        mlflow_run=run.run_id,
    )


def _import_backbone(
    request: ImportRequest, file: LocalWeights, state: Mapping[str, Tensor], settings: Settings
) -> ImportedCheckpoint:
    _reject_backbone_option(request, "a backbone")
    found = convert_backbone(state, request.source)
    found.require_whole(request.source)
    name = request.register_as or re.sub(r"[^A-Za-z0-9._-]+", "-", file.path.name.partition(".")[0]).strip("-._")
    path = _place_of_backbone(name, request, settings)
    digest = _write_weights(found.state, path, name, request.source)
    reference = name if request.out is None else str(path)
    kind = f"{found.network or found.kind} backbone"
    return ImportedCheckpoint(kind=kind, reference=reference, sha256=digest, stored_at=str(path))


def _place_of_backbone(name: str, request: ImportRequest, settings: Settings) -> Path:
    if not IMPORTED_NAME.fullmatch(name):
        raise InputError(f"name {name!r}: expected letters, digits, dots, dashes and underscores; give --register NAME")
    if request.out is not None:
        return _folder(request.out).local_path / f"{name}.safetensors"
    if name in NAMED_WEIGHTS:
        file = settings.weights_path / NAMED_WEIGHTS[name].file_name
        raise InputError(f"{name} is a registered name: give --register another one, or put its own file at {file}")
    return imported_path(name, settings.weights_path)


def _write_weights(state: Mapping[str, Tensor], path: Path, name: str, source: str) -> str:
    """Write weights atomically and return their SHA-256; different weights of the same name are never replaced."""
    try:
        with temporary_beside(path) as partial:
            digest = save_state_dict(state, partial, source=source)
            if path.is_file() and sha256_of(path) != digest:
                raise WeightsError(
                    f"{name} already names other weights ({path}): give --register another name, or remove that file"
                )
            partial.replace(path)
    except OSError as error:
        raise WeightsError(f"can not write {path}: {error}; expected a folder that you may write to") from error
    return digest


def _folder(place: str | Path) -> Location:
    folder = location(place)
    folder.makedirs()
    return folder


def _reject_backbone_option(request: ImportRequest, what: str) -> None:
    if request.backbone is not None or request.backbone_sha256 is not None:
        raise InputError(f"--backbone is for a GWM head, {request.source} is {what}: leave it out")
