"""Checkpoints of a training run: everything that the next step depends on.

::

    <run>/checkpoints/step-000500/
        model.safetensors, model.json    a usable model in itself (tasks/registry)
        optimiser.pt                     the optimiser's moments, read back with weights_only
        teacher.safetensors              refinement stages only: the teacher that produces the pseudo-labels
        checkpoint.json                  step, hashes of the above, the run's state; written LAST

A folder without ``checkpoint.json`` is ignored, so a half-written checkpoint is never read. For the same reason, that
file is deleted first.
"""

from __future__ import annotations

import hashlib
import io
import json
import logging
import pickle
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import torch

from model.methods.base import Method
from model.weights import fit_state_dict
from tasks.base.errors import StorageError, WeightsError
from tasks.base.release import stamped, unstamped
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import (
    WEIGHTS_FILE,
    Provenance,
    is_model,
    pack_model,
    pack_weights,
    read_description,
    unpack_weights,
)
from tasks.storage.hashing import hash_bytes
from tasks.storage.location import Location

logger = logging.getLogger(__name__)

OPTIMISER_FILE = "optimiser.pt"
TEACHER_FILE = "teacher.safetensors"
MANIFEST_FILE = "checkpoint.json"
_MANIFEST_ERRORS = (json.JSONDecodeError, UnicodeDecodeError, KeyError, AttributeError)
_STEP_FOLDER = re.compile(r"^step-(\d{6,})$")


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """A complete checkpoint.

    Attributes:
        step: number of finished updates.
        state: of the training loop, as plain JSON values.
        sha256: file name -> hash.
    """

    folder: Location
    step: int
    state: dict[str, Any]
    sha256: dict[str, str]


def step_folder(checkpoints: Location, step: int) -> Location:
    """Return the folder of the checkpoint after ``step`` updates."""
    return checkpoints / f"step-{step:06d}"


def pack_checkpoint(
    *,
    step: int,
    method: Method,
    optimiser: torch.optim.Optimizer,
    state: Mapping[str, Any],
    experiment: ExperimentConfig,
    provenance: Provenance,
    teacher: Method | None = None,
) -> dict[str, bytes]:
    """Return the files of the checkpoint after ``step`` updates by name, in the order in which they are written.

    The bytes are a copy, so training can continue while they are written. Raises WeightsError for non-finite weights.
    """
    files = pack_model(method, experiment=experiment, provenance=provenance)
    buffer = io.BytesIO()
    torch.save(optimiser.state_dict(), buffer)
    files[OPTIMISER_FILE] = buffer.getvalue()
    if teacher is not None:
        files[TEACHER_FILE] = pack_weights(teacher)
    checked = (WEIGHTS_FILE, OPTIMISER_FILE, TEACHER_FILE)
    digests = {name: hashlib.sha256(files[name]).hexdigest() for name in checked if name in files}
    manifest = stamped({"step": step, "sha256": digests, "state": dict(state)})
    return {**files, MANIFEST_FILE: json.dumps(manifest, allow_nan=False).encode()}


def write_checkpoint(checkpoints: Location, step: int, files: Mapping[str, bytes], *, num_kept: int) -> None:
    """Write what ``pack_checkpoint`` returned, then delete all but the newest ``num_kept`` checkpoints."""
    for name, content in files.items():
        (step_folder(checkpoints, step) / name).write_bytes(content)
    with suppress(StorageError):  # the new checkpoint is complete; the next call retries the cleanup
        for old in list_checkpoint_steps(checkpoints)[:-num_kept]:
            delete_checkpoint(checkpoints, old)


def list_checkpoint_steps(checkpoints: Location) -> list[int]:
    """Return the steps of all complete checkpoints, ascending."""
    found = (_STEP_FOLDER.match(entry.name) for entry in checkpoints.list_folders())
    steps = sorted(int(match.group(1)) for match in found if match)
    return [step for step in steps if (step_folder(checkpoints, step) / MANIFEST_FILE).exists()]


def latest_checkpoint(checkpoints: Location) -> Checkpoint | None:
    """Return the newest complete checkpoint, None when there is none."""
    for step in reversed(list_checkpoint_steps(checkpoints)):
        with suppress(*_MANIFEST_ERRORS):
            return read_checkpoint(checkpoints, step)
    return None


def discard_damaged_checkpoints(checkpoints: Location) -> None:
    """Delete the newest checkpoints up to the first whole one, from which the training then continues."""
    for step in reversed(list_checkpoint_steps(checkpoints)):
        with suppress(*_MANIFEST_ERRORS, WeightsError):
            checkpoint = read_checkpoint(checkpoints, step)
            files = [checkpoint.folder / name for name in checkpoint.sha256]
            is_whole = all(it.exists() and hash_bytes(it.read_bytes()) == checkpoint.sha256[it.name] for it in files)
            if is_whole and is_model(checkpoint.folder) and read_description(checkpoint.folder):
                return
        logger.warning("the checkpoint %s is damaged, so its steps are repeated", step_folder(checkpoints, step).uri)
        delete_checkpoint(checkpoints, step)


def read_checkpoint(checkpoints: Location, step: int) -> Checkpoint:
    """Read the manifest ``checkpoint.json`` of one step."""
    folder = step_folder(checkpoints, step)
    manifest = unstamped(json.loads((folder / MANIFEST_FILE).read_bytes()), (folder / MANIFEST_FILE).uri)
    return Checkpoint(folder=folder, step=manifest["step"], state=manifest["state"], sha256=manifest["sha256"])


def restore_checkpoint(
    checkpoint: Checkpoint, *, method: Method, optimiser: torch.optim.Optimizer, teacher: Method | None = None
) -> None:
    """Restore the weights and the optimiser exactly.

    Raises StorageError if a file does not match its hash, and WeightsError if the weights do not fit the method.
    """
    for network, name in ((method, WEIGHTS_FILE), (teacher, TEACHER_FILE)):
        if network is not None:
            weights = unpack_weights(_verified(checkpoint, name), checkpoint.folder)
            fit_state_dict(network, weights, source=checkpoint.folder.uri)
    try:
        state = torch.load(io.BytesIO(_verified(checkpoint, OPTIMISER_FILE)), map_location="cpu", weights_only=True)
    except (RuntimeError, pickle.UnpicklingError, EOFError) as error:
        raise StorageError(f"{(checkpoint.folder / OPTIMISER_FILE).uri} can not be read: {error}") from error
    optimiser.load_state_dict(state)


def delete_checkpoint(checkpoints: Location, step: int) -> None:
    """Delete the manifest first, which invalidates the checkpoint, and then the other files."""
    folder = step_folder(checkpoints, step)
    (folder / MANIFEST_FILE).delete()
    folder.delete()


def _verified(checkpoint: Checkpoint, name: str) -> bytes:
    content = (checkpoint.folder / name).read_bytes()
    digest = hashlib.sha256(content).hexdigest()
    if digest != checkpoint.sha256[name]:
        raise StorageError(
            f"{(checkpoint.folder / name).uri} has SHA-256 {digest}, expected {checkpoint.sha256[name]}: the file was "
            "altered; run the same command to continue from the checkpoint before"
        )
    return content
