"""Bundled weights as models: the one that the reference ``realtime`` names, and the one that stands for no model."""

from __future__ import annotations

import hashlib
import json

from safetensors.torch import load as load_safetensors
from safetensors.torch import save as save_safetensors

from model.methods.realtime import RealtimeConfig
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import DESCRIPTION_FILE, WEIGHTS_FILE, ModelFiles, is_model, read_model_files
from tasks.registry.runs import ARTIFACT_NAME
from tasks.storage.location import location
from tasks.weights.bundled import DETECTOR_NETWORK, THINGS_MODEL

REALTIME = "realtime"

NO_MODEL = "no_model"
"""The experiment name of the model that runs the default pipeline unchanged."""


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
