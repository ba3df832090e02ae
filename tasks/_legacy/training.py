"""Functions on training and weights whose successors take other arguments, or return another type."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal

import torch
from torch import nn

from model.foreground import SegmentRoles
from model.methods import Method
from model.networks.patch_features import PatchFeatures
from model.optical_flow import OpticalFlowEstimator
from tasks.dataset import DatasetPin, DatasetSnapshot
from tasks.evaluation.ablation import ablation_tables
from tasks.experiment import DataConfig, ExperimentConfig, OptimisationConfig
from tasks.registry import LoadedModel, Provenance
from tasks.settings import Settings
from tasks.storage import Location, OnBytes
from tasks.training import adaptation
from tasks.training._internal import hold_out, inherited_overrides, parse_overrides, restoring_overrides
from tasks.training.loop import _roles, _step
from tasks.training.state import Checkpoint, pack_checkpoint, read_checkpoint, write_checkpoint
from tasks.weights.backbones import load_backbone

AdaptationRate = Literal["final", "full"]
Reference = Literal["quality", "teacher"]
BACKBONE_PREFIX = "network.backbone."
TABLES = ablation_tables()


def save_checkpoint(
    checkpoints: Location,
    *,
    step: int,
    method: Method,
    optimiser: torch.optim.Optimizer,
    state: Mapping[str, Any],
    experiment: ExperimentConfig,
    provenance: Provenance,
    num_kept: int,
) -> Checkpoint:
    """Write a checkpoint, and delete all but the newest ``num_kept``."""
    files = pack_checkpoint(
        step=step, method=method, optimiser=optimiser, state=state, experiment=experiment, provenance=provenance
    )
    write_checkpoint(checkpoints, step, files, num_kept=num_kept)
    return read_checkpoint(checkpoints, step)


def parameter_groups(
    module: nn.Module, weight_decay: float, backbone_rate_factor: float = 1.0
) -> list[dict[str, object]]:
    """Group the parameters by weight decay and by the factor on their learning rate."""
    return _step.parameter_groups(module, weight_decay, {BACKBONE_PREFIX: backbone_rate_factor})


def adaptation_rate(config: OptimisationConfig, rate: AdaptationRate = "final") -> float:
    """Return the learning rate at which a training ended, or with ``full`` the one that it was given."""
    return config.learning_rate if rate == "full" else adaptation.adaptation_rate(config)


def build_patch_features(
    reference: str, sha256: str | None = None, *, on_bytes: OnBytes | None = None
) -> PatchFeatures:
    """Build the vision transformer that ``reference`` names."""
    backbone = load_backbone(reference, sha256, on_bytes=on_bytes)
    return PatchFeatures.from_state(backbone.state, backbone.source)


def adapt_method(
    method: Method,
    samples: Sequence[Mapping[str, torch.Tensor]],
    config: OptimisationConfig,
    num_steps: int,
    *,
    learning_rate: float | None = None,
    device: str = "cpu",
) -> Method:
    """Return a copy of a method that is fine-tuned on the samples, by default at the training's final rate."""
    rate = adaptation_rate(config) if learning_rate is None else learning_rate
    return adaptation.adapt_method(method, samples, config, num_steps, learning_rate=rate, device=device)


class ClipAdapter(adaptation.ClipAdapter):
    """Takes a method and its experiment in place of a ``LoadedModel``."""

    def __init__(
        self,
        method: Method,
        experiment: ExperimentConfig,
        estimator: OpticalFlowEstimator,
        options: adaptation.AdaptationOptions | None = None,
        *,
        device: str = "cpu",
    ) -> None:
        model = LoadedModel(method=method, experiment=experiment, provenance=Provenance(), weights_sha256="", uri="")
        super().__init__(model, estimator, options, device=device)


def find_roles(
    method: Method, datasets: Sequence[DatasetPin], *, held_out_percent: int = 0, device: str = "cpu"
) -> SegmentRoles:
    """Count in how many training clips each segment is the foreground."""
    return _roles.find_roles(method, datasets, DataConfig(held_out_percent=held_out_percent), device=device)


def continued_overrides(trained: ExperimentConfig, preset: ExperimentConfig) -> list[str]:
    """Return the overrides that turn a preset into a model's stored experiment."""
    return list(map(str, inherited_overrides(trained, preset)))


def held_out_overrides(
    wanted: ExperimentConfig, champion: ExperimentConfig | None, snapshot: DatasetSnapshot
) -> list[str]:
    """Return the override that holds videos out for the gate."""
    return list(map(str, hold_out(wanted, champion, snapshot)))


def legacy_overrides(
    preset: ExperimentConfig,
    overrides: Sequence[str],
    datasets: Sequence[DatasetPin],
    initial_model: str | None,
    settings: Settings,
) -> list[str]:
    """Return ``overrides``, after those that restore the earlier preset if the call continues a model of it."""
    restoring = restoring_overrides(preset, parse_overrides(overrides), datasets, initial_model, settings)
    return [*map(str, restoring), *overrides]
