"""The teachers, and the keys of what they compute.

A teacher is a preset of ``gwm segment`` with the bundled weights, or the reference of a trained model. A training pins
such a reference by appending the hash of its weights, so that its workers find the pseudo-labels without the registry.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace

from model.networks.dino_segmenter import FrozenTokens
from model.video import presets
from model.video.presets import PredictorConfig
from model.video.tracking.sam2 import Sam2Tracking
from tasks.base.errors import ConfigError, ModelNotFoundError
from tasks.base.release import RELEASE
from tasks.base.settings import Settings
from tasks.dataset import keyframes
from tasks.registry.digest import describe_networks, values_of
from tasks.registry.model_files import ModelFiles, read_description, read_experiment, read_model_files
from tasks.registry.registry import absolute_reference, resolve_model
from tasks.storage.location import location
from tasks.weights.bundled import MOTION_MODEL

TEACHERS: dict[str, PredictorConfig] = {
    preset.name: preset
    for preset in (
        *(presets.DEFAULT, presets.QUICK, presets.NO_FEATURES, presets.NO_FEATURES_QUICK, presets.SUBJECT),
        replace(presets.DEFAULT, name="default-sam2", sam2=Sam2Tracking()),
    )
}
HEAD_PREFIX = "head-"
_CONTEXT = "window"  # the footage that a teacher sees; under earlier keys it was sometimes the whole clip
_PIN = "#sha256="


def pinned_teacher(name: str, settings: Settings) -> str:
    """Return the name of a preset, or the reference of a model with the hash of its present weights."""
    if name in TEACHERS or _PIN in name:
        return name
    return absolute_reference(name) + _PIN + teacher_files(name, settings).weights_sha256


def unpinned_teacher(name: str) -> str:
    """Return a teacher as the user named it."""
    return name.partition(_PIN)[0]


def teacher_files(name: str, settings: Settings) -> ModelFiles:
    """Read a trained teacher. Raises ConfigError if it is missing or of another kind, or no longer the pinned one."""
    reference, _, sha256 = name.partition(_PIN)
    expected = f"teacher {reference}: expected {', '.join(TEACHERS)}, or a model of the preset gwm, detector or things"
    try:
        files = read_model_files(str(resolve_model(reference, settings)))
    except ModelNotFoundError as error:
        raise ConfigError(f"{expected}; {error}") from error
    if files.experiment.method.predictor not in ("cue", "objectness", "objects"):
        raise ConfigError(f"{expected}, but this is one of {files.experiment.name}")
    if sha256 not in ("", files.weights_sha256):
        raise ConfigError(f"the teacher {reference} has been replaced since this training started; start it again")
    return files


def teacher_key(name: str) -> str:
    """Return the folder name of a teacher's pseudo-labels. It changes with the release, settings and weights."""
    if name not in TEACHERS:
        _, sha256 = name.split(_PIN)
        return f"model-{_digest(teacher_key(presets.DEFAULT.name), values_of(presets.GUIDED), sha256)}"
    preset = TEACHERS[name]
    motion = location(MOTION_MODEL)
    weights = read_description(motion)["weights_sha256"]
    networks = describe_networks(preset, read_experiment(motion).method, weights, None)
    return f"{name}-{_digest(RELEASE, values_of(preset), networks, _CONTEXT)}"


def head_key(weights_sha256: str) -> str:
    """Return the folder name of the pseudo-labels that a default training's head makes for its detector."""
    return HEAD_PREFIX + _digest(teacher_key(presets.DEFAULT.name), values_of(presets.GUIDED), weights_sha256)


def producer_key(teacher: str, tokens: FrozenTokens | None) -> str:
    """Return the folder name of cached keyframes. Methods with the same teacher and the same tokens share it."""
    backbone = tokens and (tokens.config.features_sha256, tokens.config.blocks, tokens.num_patches)
    return _digest(keyframes.FORMAT, teacher_key(teacher), backbone)


def _digest(*values: object) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()[:12]
