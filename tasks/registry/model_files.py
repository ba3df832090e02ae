"""A model as two files: its weights, and a description from which the network is rebuilt.

::

    model.safetensors    the method's parameters and buffers
    model.json           resolved experiment, provenance, SHA-256 of the weights; written last, as the commit marker

No code and no pickle is stored: the network is rebuilt from the experiment, whose keys are checked.
"""

from __future__ import annotations

import hashlib
import json
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from typing import Any, cast

import torch
from pydantic import BaseModel, ConfigDict, ValidationError, model_validator
from safetensors import SafetensorError
from safetensors.torch import load as load_safetensors
from safetensors.torch import save as save_safetensors
from torch import Tensor

from model.foreground.choose import SegmentRoles
from model.methods import build_method
from model.methods.base import Method
from model.methods.things import Things
from model.video.kinds import KindPrototypes
from model.weights import fit_state_dict
from tasks.base.documents import load_json
from tasks.base.errors import GwmError, ModelNotFoundError, NewerReleaseError, WeightsError, printable
from tasks.base.release import refuse_newer
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import ExperimentConfig
from tasks.experiment.upgrade import upgraded
from tasks.storage.hashing import hash_file
from tasks.storage.location import Location, location
from tasks.weights.bundled import MOTION_MODEL, THINGS_MODEL, model_location
from tasks.weights.features import fetch_backbone

WEIGHTS_FILE = "model.safetensors"
DESCRIPTION_FILE = "model.json"
_FORMAT = 1
_ROLES = "segment_roles"  # optional: imported models have none
_MAX_BYTES = {DESCRIPTION_FILE: 1 << 20, WEIGHTS_FILE: 2 << 30}
_MAX_CAUSE_CHARACTERS = 300
_UNKNOWN_KEY_ERRORS = {"extra_forbidden", "unexpected_keyword_argument"}  # of a pydantic model, and of a dataclass


class DamagedModelError(WeightsError, ModelNotFoundError):
    """A file of a model is missing or unusable. ``damage`` names the file and what is wrong with it."""

    def __init__(self, damage: str, advice: str = "copy the model again, or restore it from a backup") -> None:
        super().__init__(printable(damage), advice)
        self.damage: str = self.args[0]

    def __str__(self) -> str:
        return "; ".join(self.args)


class ForeignModelError(DamagedModelError):
    """A model may be whole, but this release does not know all of its settings."""


class Provenance(BaseModel):
    """Where a model comes from: enough to repeat its training."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    training_id: str | None = None
    step: int | None = None
    training_seconds: float | None = None
    dataset_uri: str | None = None
    dataset_version: int | None = None
    joint_datasets: tuple[DatasetPin, ...] = ()
    """Further datasets of a joint training."""
    initial_model: str | None = None
    mlflow_run_id: str | None = None
    code_version: str | None = None
    checkpoint: str | None = None
    """How the checkpoint was selected. None means the last one."""
    created: str | None = None
    """Time of saving, ISO 8601 in UTC; filled in when left out."""

    @property
    def datasets(self) -> list[DatasetPin]:
        """All datasets of the training; none for an imported model."""
        first = [DatasetPin(uri=self.dataset_uri, version=self.dataset_version or 0)] if self.dataset_uri else []
        return [*first, *self.joint_datasets]

    @model_validator(mode="before")
    @classmethod
    def _upgrade(cls, record: Any) -> Any:
        """In models and masks, the first release also listed the checkpoints from which it had chosen the model."""
        if isinstance(record, dict):
            return {key: value for key, value in record.items() if key != "candidates"}
        return record


class _Description(BaseModel):
    """The entries of ``model.json`` that are read."""

    format: int
    experiment: dict[str, Any]
    provenance: Provenance
    weights_sha256: str
    segment_roles: SegmentRoles | None = None
    kinds: KindPrototypes | None = None


@dataclass(frozen=True, kw_only=True, eq=False)
class LoadedModel:
    """A model ready to segment: on its device, in evaluation mode.

    Attributes:
        weights_sha256: Hash of ``model.safetensors``, which identifies the model in reports.
        roles: Which segments are foreground, if known.
        kinds: Of the objects, if labels have named any.
    """

    method: Method
    experiment: ExperimentConfig
    provenance: Provenance
    weights_sha256: str
    uri: str
    roles: SegmentRoles | None = None
    kinds: KindPrototypes | None = None

    @property
    def num_labelled_frames(self) -> int:
        """How many frames with a user's labels it has learned from; 0 if it is label-free."""
        return max(self.experiment.labels.num_frames, self.kinds.num_frames if self.kinds else 0)


@dataclass(frozen=True, kw_only=True)
class ModelFiles:
    """A model's two files in memory. Jobs carry them to Ray workers, which may share no disk with the driver."""

    folder: Location
    description: dict[str, Any] = field(repr=False)
    weights: bytes = field(repr=False)

    @property
    def experiment(self) -> ExperimentConfig:
        """The experiment that trained the model."""
        return _experiment_of(self.description, self.folder)

    @property
    def weights_sha256(self) -> str:
        """Hash of ``weights``."""
        return str(self.description["weights_sha256"])

    @property
    def roles(self) -> SegmentRoles | None:
        """Which segments are foreground, if known."""
        return _Description.model_validate(self.description).segment_roles

    @property
    def kinds(self) -> KindPrototypes | None:
        """Of the objects, if labels have named any."""
        return _Description.model_validate(self.description).kinds


def save_model(
    folder: Location,
    method: Method,
    *,
    experiment: ExperimentConfig,
    provenance: Provenance,
    roles: SegmentRoles | None = None,
) -> str:
    """Write a model into ``folder``, and return the SHA-256 of its weights.

    Raises WeightsError if a weight is not finite, so that a diverged model never replaces a usable one.
    """
    files = pack_model(method, experiment=experiment, provenance=provenance, roles=roles)
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return hashlib.sha256(files[WEIGHTS_FILE]).hexdigest()


def pack_model(
    method: Method, *, experiment: ExperimentConfig, provenance: Provenance, roles: SegmentRoles | None = None
) -> dict[str, bytes]:
    """Return the files of a model by name, in the order in which ``save_model`` writes them."""
    weights = pack_weights(method)
    created = provenance.created or datetime.now(UTC).isoformat(timespec="seconds")
    description = {
        "format": _FORMAT,
        "experiment": experiment.model_dump(mode="json"),
        "provenance": provenance.model_copy(update={"created": created}).model_dump(mode="json"),
        "weights_sha256": hashlib.sha256(weights).hexdigest(),
        "num_parameters": sum(parameter.numel() for parameter in method.parameters()),
        **({_ROLES: asdict(roles)} if roles else {}),
    }
    return {WEIGHTS_FILE: weights, DESCRIPTION_FILE: json.dumps(description, indent=2).encode()}


def copy_model(source: Location, target: Path) -> None:
    """Copy a model's two files, byte for byte, into a local folder."""
    for name in (WEIGHTS_FILE, DESCRIPTION_FILE):
        (location(target) / name).write_bytes(_checked_file(source, name).read_bytes())


def same_architecture(first: ExperimentConfig, second: ExperimentConfig) -> bool:
    """Return whether the weights of one experiment's model can initialise the other's."""

    def shapes(experiment: ExperimentConfig) -> dict[str, torch.Size]:
        return {name: tensor.shape for name, tensor in build_method(experiment.method).state_dict().items()}

    if (one := first.method.frozen_tokens) and (other := second.method.frozen_tokens):
        hashes = {one.config.features_sha256, other.config.features_sha256} - {None}
        if len(hashes) > 1 or one.config.blocks != other.config.blocks:
            return False
    return first.method.name == second.method.name and shapes(first) == shapes(second)


def publish_copy(
    source: Location, target: Location, roles: SegmentRoles | None, kinds: KindPrototypes | None = None
) -> None:
    """Copy the model in ``source`` to ``target``, adding the roles of its segments and its kinds if they are known."""
    description = read_description(source)
    if roles is not None:
        description[_ROLES] = asdict(roles)
    if kinds is not None:
        description["kinds"] = asdict(kinds)
    (target / WEIGHTS_FILE).write_bytes((source / WEIGHTS_FILE).read_bytes())
    (target / DESCRIPTION_FILE).write_bytes(json.dumps(description, indent=2).encode())


def load_motion_model(device: str | torch.device = "cpu") -> LoadedModel:
    """Return the bundled motion segmentation network, whose input is optical flow."""
    return load_model(None, device=device)


@lru_cache(maxsize=2)
def load_things_model(device: str = "cpu") -> Things:
    """Return the bundled model of the method ``things``. The instance is shared, so do not train it.

    Raises WeightsError if the DINOv2 weights are unavailable.
    """
    return cast(Things, load_model(str(THINGS_MODEL), device=device).method)


def read_model_files(folder: Location | str | None) -> ModelFiles:
    """Read the model in ``folder`` into memory; None reads the bundled motion segmentation network.

    Raises:
        ModelNotFoundError: The folder holds no model.
        WeightsError: One of its files is damaged.
    """
    place = folder if isinstance(folder, Location) else model_location(folder or str(MOTION_MODEL))
    description = verify_model(place)
    return ModelFiles(folder=place, description=description, weights=(place / WEIGHTS_FILE).read_bytes())


def verify_model(folder: Location) -> dict[str, Any]:
    """Return the description of a model whose weights match it; raises DamagedModelError otherwise."""
    description = read_description(folder)
    _experiment_of(description, folder)
    weights = _checked_file(folder, WEIGHTS_FILE)
    with weights.open_input() as stream:
        digest = hash_file(stream)
    if digest != description["weights_sha256"]:
        raise DamagedModelError(
            f"{weights.uri} has SHA-256 {digest}, its description says {description['weights_sha256'][:64]}: "
            "the file was altered or only partly copied"
        )
    return description


def load_model(source: ModelFiles | Location | str | None, *, device: str | torch.device = "cpu") -> LoadedModel:
    """Build a model on ``device``, in evaluation mode.

    Args:
        source: The model's folder, or its files in memory. None loads the bundled motion segmentation network.

    Raises:
        ModelNotFoundError: The folder holds no model.
        WeightsError: The weights were altered or do not fit the network, or its frozen backbone is unavailable.
    """
    files = source if isinstance(source, ModelFiles) else read_model_files(source)
    experiment = files.experiment
    with _reading(files.folder / DESCRIPTION_FILE):
        method = build_method(experiment.method)
    method.attach_backbone(fetch_backbone)
    fit_state_dict(method, unpack_weights(files.weights, files.folder), source=files.folder.uri)
    return LoadedModel(
        method=method.to(device).eval(),
        experiment=experiment,
        provenance=Provenance.model_validate(files.description["provenance"]),
        weights_sha256=files.weights_sha256,
        uri=files.folder.uri,
        roles=files.roles,
        kinds=files.kinds,
    )


def is_model(folder: Location) -> bool:
    """Whether ``folder`` holds a published model."""
    return (folder / DESCRIPTION_FILE).exists()


def read_description(folder: Location) -> dict[str, Any]:
    """Return the content of ``model.json``; raises ModelNotFoundError without it, and WeightsError if damaged."""
    if not is_model(folder):
        raise ModelNotFoundError(
            f"no model at {folder.uri}: expected a folder with {DESCRIPTION_FILE} and {WEIGHTS_FILE}, "
            "as a training run leaves it"
        )
    file = _checked_file(folder, DESCRIPTION_FILE)
    content = file.read_bytes()
    with _reading(file):
        description = load_json(content, DESCRIPTION_FILE)
        if not isinstance(description, dict) or "format" not in description:
            raise DamagedModelError(f"{file.uri} does not describe a model of gwm: expected a file that training wrote")
        provenance = description.get("provenance")
        writer = provenance.get("code_version") if isinstance(provenance, dict) else None
        refuse_newer(description["format"], _FORMAT, file.uri, writer)
        description["experiment"] = upgraded(description["experiment"])
        _Description.model_validate(description)
    return description


def _checked_file(folder: Location, name: str) -> Location:
    """Return one of a model's files; raises DamagedModelError if it is missing or too large to be read."""
    file = folder / name
    if not file.exists() or file.is_folder():
        raise DamagedModelError(f"{file.uri} is missing")
    if (size := file.size()) > _MAX_BYTES[name]:
        raise DamagedModelError(f"{file.uri} has {size} bytes: expected at most {_MAX_BYTES[name]}")
    return file


@contextmanager
def _reading(file: Location) -> Iterator[None]:
    """Turn whatever the content of a description causes in the block into one line that names the file."""
    try:
        yield
    except (NewerReleaseError, DamagedModelError):
        raise
    except ValidationError as error:
        faults = error.errors(include_input=False)
        cause = _brief("; ".join(f"{'.'.join(map(str, each['loc']))}: {each['msg']}" for each in faults))
        if all(each["type"] in _UNKNOWN_KEY_ERRORS for each in faults):
            raise ForeignModelError(
                f"{file.uri} was made by another release, and has keys that this one does not know ({cause})",
                "install the release that trained the model",
            ) from error
        raise DamagedModelError(f"{file.uri} is damaged ({cause})") from error
    except (GwmError, ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RuntimeError) as error:
        raise DamagedModelError(f"{file.uri} is damaged ({_brief(str(error))})") from error


def _brief(text: str) -> str:
    return textwrap.shorten(text, _MAX_CAUSE_CHARACTERS, placeholder=" ...")


def read_experiment(folder: Location) -> ExperimentConfig:
    """Return the experiment of the model in ``folder`` without loading its weights."""
    return _experiment_of(read_description(folder), folder)


def pack_weights(method: Method) -> bytes:
    """Return the method's state as safetensors; raises WeightsError when a weight is not finite."""
    state = {name: tensor.detach().cpu().contiguous().clone() for name, tensor in method.state_dict().items()}
    broken = [name for name, tensor in state.items() if not bool(torch.isfinite(tensor).all())]
    if broken:
        raise WeightsError(
            f"{len(broken)} tensors such as {broken[0]!r} hold values that are not finite: expected finite weights; "
            "lower the learning rate, or train in f32"
        )
    return bytes(save_safetensors(state))


def unpack_weights(weights: bytes, source: Location) -> dict[str, Tensor]:
    """Read what ``pack_weights`` wrote; raises WeightsError naming ``source`` when it is damaged."""
    try:
        return load_safetensors(weights)
    except SafetensorError as error:
        raise DamagedModelError(f"{source.uri}: {WEIGHTS_FILE} is damaged ({_brief(str(error))})") from error


def _experiment_of(description: dict[str, Any], folder: Location) -> ExperimentConfig:
    with _reading(folder / DESCRIPTION_FILE):
        return ExperimentConfig.model_validate(description["experiment"])
