"""One optimiser update: parameter groups, the learning rate schedule, and skipping of non-finite steps."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import cast

import torch
from torch import Tensor, nn
from torch import distributed as dist

from model.methods.base import Method
from model.muon import MuonAdamW
from model.precision import computes_bfloat16
from model.types import LossTerms
from tasks.base.errors import TrainingError
from tasks.experiment.config import OptimisationConfig
from tasks.training.data.sampling import random_seed_for

MAX_SKIPS_IN_A_ROW = 25
"""Isolated overflows are normal, especially in bf16. Training fails after this many consecutive ones."""


@dataclass(frozen=True, kw_only=True)
class StepOutcome:
    """Metrics of one step, averaged over the global batch.

    Attributes:
        gradient_norm: 2-norm over all parameters before clipping.
        skipped: the loss or gradient was not finite, so weights, optimiser and buffers are unchanged.
    """

    step: int
    loss: float
    parts: dict[str, float] = field(default_factory=dict)
    gradient_norm: float
    learning_rate: float
    skipped: bool


@dataclass(kw_only=True)
class SkipCounter:
    """Counts skipped steps."""

    total: int = 0
    in_a_row: int = 0

    def count(self, outcome: StepOutcome) -> None:
        """Count a step. Raises TrainingError after MAX_SKIPS_IN_A_ROW skipped ones in a row."""
        self.in_a_row = self.in_a_row + 1 if outcome.skipped else 0
        self.total += outcome.skipped
        if self.in_a_row >= MAX_SKIPS_IN_A_ROW:
            raise TrainingError(
                f"loss or gradient was not finite in {self.in_a_row} steps in a row, up to step {outcome.step + 1}: "
                f"loss {outcome.loss}, gradient norm {outcome.gradient_norm}. Lower optimisation.learning_rate, "
                "train with optimisation.precision=f32, or look for broken optical flow in the dataset"
            )


def train_step(
    network: nn.Module,
    batch: Mapping[str, Tensor],
    optimiser: torch.optim.Optimizer,
    config: OptimisationConfig,
    *,
    step: int,
    rank: int,
    device: torch.device,
) -> StepOutcome:
    """Run update number ``step`` (from 0) on this worker's part of the global batch.

    ``network`` is the method, a wrapper that adds a loss, or the DistributedDataParallel of either. All workers see the
    averaged loss and gradient, so they skip the same steps. Every sample has the same weight, also when the batch does
    not divide evenly among the workers.
    """
    method = cast(Method, network.module if isinstance(network, nn.parallel.DistributedDataParallel) else network)
    rate = learning_rate_at(step, config)
    set_learning_rate(optimiser, rate)
    torch.manual_seed(random_seed_for(config.seed, step, rank))
    buffers = [(buffer, buffer.clone()) for buffer in network.buffers()]
    on_device = {name: value.to(device, non_blocking=True) for name, value in batch.items()}
    in_bf16 = config.precision == "bf16" or (config.precision == "auto" and computes_bfloat16(device))
    with torch.autocast(device.type, dtype=torch.bfloat16, enabled=in_bf16):
        terms = cast(LossTerms, network(on_device, step / config.num_steps))
    weight = _num_workers() * len(next(iter(batch.values()))) / config.global_batch_size if _num_workers() > 1 else 1.0
    (weight * terms.total).backward()
    parameters = [parameter for group in optimiser.param_groups for parameter in group["params"]]
    norm = nn.utils.clip_grad_norm_(parameters, config.gradient_clip_norm)
    loss, gradient_norm, *parts = _averaged(
        torch.stack([weight * terms.total.detach(), norm, *(weight * part for part in terms.parts.values())])
    )
    skipped = not (math.isfinite(loss) and math.isfinite(gradient_norm))
    if skipped:
        for buffer, before in buffers:
            buffer.copy_(before)
    else:
        optimiser.step()
        method.after_step()
    optimiser.zero_grad(set_to_none=True)
    return StepOutcome(
        step=step,
        loss=loss,
        parts=dict(zip(terms.parts, parts, strict=True)),
        gradient_norm=gradient_norm,
        learning_rate=rate,
        skipped=skipped,
    )


def _averaged(values: Tensor) -> list[float]:
    """Average the values over all workers with a single all-reduce."""
    if _num_workers() > 1:
        dist.all_reduce(values)
        values /= _num_workers()
    return [float(value) for value in values.tolist()]


def _num_workers() -> int:
    return dist.get_world_size() if dist.is_available() and dist.is_initialized() else 1


# GWM's released configuration: no weight decay for norm layers and embeddings.
_UNDECAYED_MODULES: tuple[type[nn.Module], ...] = (
    nn.modules.batchnorm._NormBase,
    nn.LayerNorm,
    nn.GroupNorm,
    nn.RMSNorm,
    nn.LocalResponseNorm,
    nn.Embedding,
)

# Embeddings that Swin and ViT store as plain parameters.
_UNDECAYED_NAMES = ("relative_position_bias_table", "pos_embed", "cls_token")


def learning_rate_at(step: int, config: OptimisationConfig) -> float:
    """Return the learning rate of the update after ``step`` finished updates.

    base * warm(step) * (1 - step / horizon) ** power, where warm rises linearly from ``warmup_start_factor`` to 1
    over ``warmup_steps`` (GWM's released scheduler).
    """
    horizon = config.decay_horizon_steps or config.num_steps
    decay = max(0.0, 1 - step / horizon) ** config.decay_power
    if step >= config.warmup_steps:
        return config.learning_rate * decay
    risen = step / config.warmup_steps
    return config.learning_rate * decay * (config.warmup_start_factor * (1 - risen) + risen)


def parameter_groups(
    module: nn.Module, weight_decay: float, rate_factors: Mapping[str, float] | None = None
) -> list[dict[str, object]]:
    """Split the trainable parameters into groups with and without weight decay, in the module's own order.

    Norm layers and embeddings get no decay. Each factor other than 1 in ``rate_factors`` (see ``Method.rate_factors``)
    adds two more groups, whose ``rate_factor`` multiplies the learning rate.
    """
    by_prefix = rate_factors or {}
    undecayed = {
        id(parameter)
        for part in module.modules()
        if isinstance(part, _UNDECAYED_MODULES)
        for parameter in part.parameters(recurse=False)
    }
    groups: dict[tuple[float, bool], list[nn.Parameter]] = {
        (factor, decays): [] for factor in dict.fromkeys((1.0, *by_prefix.values())) for decays in (True, False)
    }
    for name, parameter in module.named_parameters():
        if parameter.requires_grad:
            factor = next((factor for prefix, factor in by_prefix.items() if name.startswith(prefix)), 1.0)
            groups[factor, id(parameter) not in undecayed and not name.endswith(_UNDECAYED_NAMES)].append(parameter)
    return [
        {"params": parameters, "weight_decay": weight_decay if decays else 0.0, "rate_factor": factor}
        for (factor, decays), parameters in groups.items()
    ]


def build_optimiser(method: Method, config: OptimisationConfig) -> torch.optim.AdamW:
    """Build the optimiser for all parameters that are not frozen; ``train_step`` sets its learning rate."""
    groups = parameter_groups(method, config.weight_decay, method.rate_factors(config.backbone_rate_factor))
    trained = [group for group in groups if group["params"]]
    kind = MuonAdamW if config.optimiser == "muon" else torch.optim.AdamW
    return kind(trained, lr=config.learning_rate, betas=(0.9, 0.999), fused=True)


def set_learning_rate(optimiser: torch.optim.Optimizer, rate: float) -> None:
    """Set each parameter group's learning rate to ``rate`` times its factor, which legacy checkpoints lack."""
    for group in optimiser.param_groups:
        group["lr"] = rate * group.get("rate_factor", 1.0)
