"""Heads of known kinds for the gate to rank: good ones, undertrained ones, and ones that learned from damaged masks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path

import torch
from torch import Tensor
from torch.nn import functional as F
from torch.utils.data import default_collate

from model.methods import build_method
from model.objective import Objective, TeacherMasks
from model.weights import fit_state_dict, load_state_dict
from pipelines.runtime import EXPERIMENTS
from tasks.dataset import open_dataset
from tasks.distillation import label_datasets
from tasks.experiment import ExperimentConfig, load_experiment
from tasks.registry import Provenance, save_model
from tasks.settings import Settings
from tasks.storage import location
from tasks.training import plan_training, with_weight_hashes
from tasks.training.loop._step import build_optimiser, train_step
from tasks.weights import GWM_MODEL

Sample = dict[str, Tensor]


def dilated(masks: Tensor, radius_px: int) -> Tensor:
    side = 2 * radius_px + 1
    return F.max_pool2d(F.max_pool2d(masks, (side, 1), 1, (radius_px, 0)), (1, side), 1, (0, radius_px))


def eroded(masks: Tensor, radius_px: int) -> Tensor:
    return 1 - dilated(1 - masks, radius_px)


def band(masks: Tensor, top: float, bottom: float) -> Tensor:
    """Keep the rows between two fractions of each mask's area, counted from its top."""
    above = masks.sum(2, keepdim=True).cumsum(1) / masks.sum((1, 2), keepdim=True).clamp_min(1)
    return masks * ((above >= top) & (above <= bottom))


@dataclass(frozen=True, kw_only=True)
class Head:
    """A variant of the default training. ``dataset`` is the index of the only one that it learns from."""

    num_steps: int = 300
    seed: int = 1
    dataset: int | None = None
    starts_from_bundled: bool = True
    learns_from_footage: bool = False
    damage: Callable[[Tensor], Tensor] = lambda masks: masks


HEADS = {
    "seed-1": Head(),
    "seed-2": Head(seed=2),
    "seed-3": Head(seed=3),
    "25-steps": Head(num_steps=25),
    "15-steps-from-scratch": Head(num_steps=15, starts_from_bundled=False),
    "dilated-3": Head(damage=partial(dilated, radius_px=3)),
    "dilated-8": Head(damage=partial(dilated, radius_px=8)),
    "eroded-2": Head(damage=partial(eroded, radius_px=2)),
    "eroded-5": Head(damage=partial(eroded, radius_px=5)),
    "without-bottom": Head(damage=partial(band, top=0.0, bottom=0.8)),
    "without-top": Head(damage=partial(band, top=0.15, bottom=2.0)),
}

NEW_FIELD_HEADS = {
    "teacher-only": Head(),
    **{
        name: replace(HEADS[name], learns_from_footage=True)
        for name in ("seed-1", "seed-2", "25-steps", "15-steps-from-scratch", "dilated-8", "eroded-5")
    },
}


def train_heads(heads: Mapping[str, Head], datasets: Sequence[str], folder: Path) -> dict[str, Path]:
    """Train the heads that ``folder`` lacks; return the folders of all."""
    samples = cache(_samples)
    for name, head in heads.items():
        if not (folder / name / "model.json").exists():
            chosen = datasets if head.dataset is None else [datasets[head.dataset]]
            _train(head, [each for uri in chosen for each in samples(uri, head.learns_from_footage)], folder / name)
    return {name: folder / name for name in heads}


def _config(learns_from_footage: bool, *overrides: str) -> ExperimentConfig:
    kind = f"method.learns_from_footage={str(learns_from_footage).lower()}"
    return with_weight_hashes(load_experiment("gwm", EXPERIMENTS, [kind, *overrides]), Settings())


def _samples(uri: str, learns_from_footage: bool) -> list[Sample]:
    config = _config(learns_from_footage)
    pins = [open_dataset(uri).pin]
    label_datasets(config, pins, Settings())
    plan = plan_training(config)
    reader = plan.pairs(pins)
    objective = Objective(build_method(config.method), [plan.teacher_term(1.0)])
    return [
        objective.prepare(reader.read_pair(number, view, 1))
        for number, clip in enumerate(reader.clips)
        for view in range(clip.num_frames - 1)
    ]


def _train(head: Head, samples: Sequence[Sample], folder: Path) -> None:
    overrides = (f"optimisation.num_steps={head.num_steps}", f"optimisation.seed={head.seed}")
    config = _config(head.learns_from_footage, *overrides)
    plan = plan_training(config)
    torch.manual_seed(head.seed)
    method = build_method(config.method)
    if head.starts_from_bundled:
        state = plan.starting_state(method, load_state_dict(GWM_MODEL / "model.safetensors"))
        fit_state_dict(method, state, source=str(GWM_MODEL))
    objective = Objective(method, plan.mask_terms(method))
    optimiser = build_optimiser(method, config.optimisation)
    batches = torch.randint(len(samples), (head.num_steps, config.optimisation.global_batch_size))
    for step, indices in enumerate(batches.tolist()):
        batch = default_collate([samples[index] for index in indices])
        labels = batch[TeacherMasks.name].float()
        damaged = head.damage(labels.nan_to_num(0.0))
        batch[TeacherMasks.name] = labels.where(labels.isnan() & (damaged == 0), damaged)
        train_step(objective, batch, optimiser, config.optimisation, step=step, rank=0, device=torch.device("cpu"))
    save_model(location(folder), method, experiment=config, provenance=Provenance())
