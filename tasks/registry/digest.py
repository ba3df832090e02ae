"""Describes presets and weights by their content, for the keys of stored masks. No description contains a path."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from functools import cache
from pathlib import Path

from model.foreground.choose import SegmentRoles
from model.methods.base import MethodConfig
from model.video.presets import PredictorConfig
from model.video.refinement import LearnedRefinement
from model.weights import sha256_of
from tasks.registry.model_files import read_description, read_experiment
from tasks.storage.location import location
from tasks.weights.bundled import (
    CLOSE_UP_NETWORK,
    DETECTOR_NETWORK,
    FOLLOWING_NETWORK,
    GWM_MODEL,
    INSTANCE_NETWORK,
    MASK_REFINER,
    MOTION_MODEL,
    OBJECT_FEATURES,
)
from tasks.weights.catalogue import NAMED_WEIGHTS, SAM2_WEIGHTS


def bundled_checkpoints(config: PredictorConfig, method: MethodConfig) -> list[Path]:
    """Return the bundled files and model folders that a preset runs besides a model of ``method``."""
    pipeline = getattr(config.pipeline, "fallback", None) or config.pipeline
    subtracts = getattr(pipeline, "subtracts_background", False) and getattr(pipeline, "camera", None)
    is_used = {
        MOTION_MODEL: pipeline.uses_objectness and method.predictor != "motion",
        GWM_MODEL: pipeline.uses_objectness,
        OBJECT_FEATURES: pipeline.uses_objectness,
        DETECTOR_NETWORK: subtracts or pipeline.is_causal,
        FOLLOWING_NETWORK: (subtracts and pipeline.uses_objectness) or pipeline.is_causal,
        INSTANCE_NETWORK: subtracts or pipeline.is_causal,
        CLOSE_UP_NETWORK: method.predictor != "student",
        MASK_REFINER: isinstance(config.refinement, LearnedRefinement),
    }
    return [path for path, used in is_used.items() if used]


def describe_networks(
    config: PredictorConfig, method: MethodConfig, weights_sha256: str, roles: SegmentRoles | None
) -> list[object]:
    """Return the hashes and settings of a model, and of the other networks that the preset runs with it."""
    bundled = [_describe_checkpoint(path) for path in bundled_checkpoints(config, method)]
    sam2 = NAMED_WEIGHTS[SAM2_WEIGHTS].sha256 if config.sam2 else None
    return [weights_sha256, values_of(method), values_of(roles), *bundled, sam2]


def values_of(config: object) -> object:
    """Return the values of nested dataclasses in their order, so that renaming a field outdates nothing.

    A reference to weights is left out if a field beside it has their hash, as ``features_sha256`` for ``features``.
    """
    if is_dataclass(config):
        names = [each.name for each in fields(config) if not getattr(config, f"{each.name}_sha256", None)]
        return (type(config).__name__, *(values_of(getattr(config, name)) for name in names))
    if isinstance(config, tuple | list):
        return tuple(map(values_of, config))
    return getattr(config, "__qualname__", config)  # the repr of a function holds its address


@cache
def _describe_checkpoint(path: Path) -> object:
    if path.is_dir():
        return read_description(location(path))["weights_sha256"], values_of(read_experiment(location(path)).method)
    return sha256_of(path)
