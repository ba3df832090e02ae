"""Fits the size of a detector's training to the GPUs that will run it. Its steps follow the footage in ``plans.py``."""

from __future__ import annotations

import torch

from model.methods._internal import DetectorConfig
from tasks._presets import Override
from tasks.compute import select_device
from tasks.experiment import ExperimentConfig
from tasks.registry import flatten
from tasks.settings import Settings
from tasks.training.state import Training
from tasks.training.state._internal import unfinished_config

SCALED_KEYS = ("optimisation.global_batch_size", "teacher.steps_per_keyframe", "method.width")

_BATCH_PER_GPU = 24
_MAX_BATCH = 192
_WIDTH = 2
_WIDE_KEYFRAMES = 100  # with fewer, the wider network has nothing more to learn


def hardware_overrides(wanted: Training, num_keyframes: int, settings: Settings) -> list[Override]:
    """Return ``scaled`` for a detector, and nothing for other methods. An interrupted training keeps its size."""
    if not isinstance(wanted.experiment.method, DetectorConfig):
        return []
    free_keys = {"num_steps", *(key.rpartition(".")[2] for key in SCALED_KEYS)}
    if started := unfinished_config(settings.runs_root, wanted, free_keys):
        values = flatten(started.model_dump(mode="json"))
        return [Override(key, values[key]) for key in SCALED_KEYS]
    return scaled(wanted.experiment, num_keyframes, _count_gpus(settings))


def scaled(experiment: ExperimentConfig, num_keyframes: int, num_gpus: int) -> list[Override]:
    """Return the overrides that give each GPU a full batch at the same number of steps, and widen the network."""
    if not num_gpus:
        return []
    size = min(_BATCH_PER_GPU * num_gpus, _MAX_BATCH)
    steps_per_keyframe = experiment.teacher.steps_per_keyframe * size / experiment.optimisation.global_batch_size
    batch = [
        Override("optimisation.global_batch_size", size),
        Override("teacher.steps_per_keyframe", steps_per_keyframe),
    ]
    return [*batch, Override("method.width", _WIDTH)] if num_keyframes >= _WIDE_KEYFRAMES else batch


def _count_gpus(settings: Settings) -> int:
    """Return how many GPUs a training gets. Those that an autoscaler will add count too."""
    if settings.device == "cpu":
        return 0
    if not settings.ray_address or settings.train_workers == 0:
        there = max(1, torch.cuda.device_count()) if select_device(settings) == "cuda" else 0
        return min(there, there if settings.train_workers is None else max(1, settings.train_workers))
    from tasks.compute.cluster import ray_session, running_nodes  # Ray takes seconds to import

    with ray_session(settings):
        there = int(sum(node.get("GPU", 0) for node in running_nodes(settings)))
    is_expected = there or (settings.ray_adds_gpus and (settings.train_workers or 0) > 1)
    return (settings.train_workers or there) if is_expected else 0
