"""The teachers, which are presets of ``gwm segment`` with the bundled weights, and the keys of what they compute."""

from __future__ import annotations

import hashlib
from dataclasses import replace

from model.networks.dino_segmenter import FrozenTokens
from model.video import PredictorConfig, Sam2Tracking, presets
from tasks.dataset import keyframes
from tasks.registry import describe_networks, read_description, read_experiment, values_of
from tasks.release import RELEASE
from tasks.storage import location
from tasks.weights import MOTION_MODEL

TEACHERS: dict[str, PredictorConfig] = {
    preset.name: preset
    for preset in (
        *(presets.DEFAULT, presets.QUICK, presets.NO_FEATURES, presets.NO_FEATURES_QUICK),
        replace(presets.DEFAULT, name="default-sam2", sam2=Sam2Tracking()),
    )
}
_CONTEXT = "window"  # the footage that a teacher sees; under earlier keys it was sometimes the whole clip


def teacher_key(name: str) -> str:
    """Return the folder name of a teacher's pseudo-labels. It changes with the release, settings and weights."""
    preset = TEACHERS[name]
    motion = location(MOTION_MODEL)
    weights = read_description(motion)["weights_sha256"]
    networks = describe_networks(preset, read_experiment(motion).method, weights, None)
    return f"{name}-{_digest(RELEASE, values_of(preset), networks, _CONTEXT)}"


def producer_key(teacher: str, tokens: FrozenTokens | None) -> str:
    """Return the folder name of cached keyframes. Methods with the same teacher and the same tokens share it."""
    backbone = tokens and (tokens.config.features_sha256, tokens.config.blocks, tokens.num_patches)
    return _digest(keyframes.FORMAT, teacher_key(teacher), backbone)


def _digest(*values: object) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()[:12]
