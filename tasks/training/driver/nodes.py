"""Checks before a training starts: whether the GPUs are free and work, and whether the nodes see its folders."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import ray
from ray.util import placement_group, remove_placement_group
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.compute.allocation import gpu_problem_of_worker
from tasks.compute.contention import TRAINING, Claim, num_fitting
from tasks.compute.shared_paths import SharedPath, read_paths, require_visible
from tasks.training.state.job import TrainingJob

logger = logging.getLogger(__name__)

Nodes = Mapping[str, Mapping[str, float]]
"""The resources of live nodes, by their id."""

Answer = TypeVar("Answer")


def free_units(nodes: Nodes, granted: Sequence[Claim]) -> dict[str, int]:
    """Return how many whole CPUs and GPUs are free, or held by background work, which yields them."""
    held = {name: [each for each in granted if each.node_id == name and not each.is_background] for name in nodes}
    return {unit: sum(num_fitting({unit: 1}, nodes[name], held[name]) for name in nodes) for unit in ("CPU", "GPU")}


def gpus_to_wait_for(wanted: int, nodes: Nodes, granted: Sequence[Claim], *, can_add: bool) -> int:
    """Return how many GPUs a training should gather before it starts; 0 if waiting would bring it no more.

    Pools give up their GPUs or end, and an autoscaler adds some. Other trainings keep theirs.
    """
    trainings = [claim for claim in granted if claim.purpose == TRAINING]
    count = wanted if can_add else min(wanted, free_units(nodes, trainings)["GPU"])
    return count if count > max(1, free_units(nodes, granted)["GPU"]) else 0


def gather_gpus(count: int, seconds: float) -> None:
    """Ask for some GPUs until all are free at once, or the time is up."""
    logger.warning("training waits up to %d minutes for %d GPUs", seconds // 60, count)
    group = placement_group([{"GPU": 1}] * count)
    try:
        group.wait(seconds)
    finally:
        remove_placement_group(group)


def nodes_with_unusable_gpus(nodes: Nodes, settings: Settings) -> list[str]:
    """Run a kernel on every node that has a GPU, warn about those where it fails, and return their ids.

    Raises:
        ConfigError: It fails on one, and ``GWM_DEVICE=cuda`` is set.
    """
    with_gpu = [name for name, has in nodes.items() if has.get("GPU") and settings.device != "cpu"]
    problems = {name: problem for name, problem in _ask(with_gpu, gpu_problem_of_worker).items() if problem}
    for problem in dict.fromkeys(problems.values()):
        if settings.device == "cuda":
            raise ConfigError(f"GWM_DEVICE=cuda, but {problem}; use auto or cpu")
        logger.warning("%s; training does not use that node's GPUs", problem)
    return list(problems)


def inputs_of(job: TrainingJob) -> list[SharedPath]:
    """Return the local paths that workers read."""
    return [path for pin in job.run.datasets for path in read_paths("the dataset", [pin.uri])]


def check_paths(nodes: Sequence[str], paths: Sequence[SharedPath], settings: Settings) -> None:
    """Raise ConfigError if one of the ``nodes`` does not see ``paths``, and warn if it does not see MLflow's file."""
    store = _mlflow_file(settings, "the MLflow store")
    if (paths or store) and not all(_ask(nodes, _sees, paths, store).values()):
        logger.warning(
            "not every node sees the MLflow store %s, so metrics may appear only when the training has finished; set "
            "GWM_MLFLOW_TRACKING_URI to an MLflow server",
            store[0].path,
        )


def _sees(required: Sequence[SharedPath], optional: Sequence[SharedPath]) -> bool:
    require_visible(required)
    return all(path.is_visible() for path in optional)


def _mlflow_file(settings: Settings, role: str) -> list[SharedPath]:
    parts = urlsplit(settings.tracking_uri)
    return read_paths(role, [str(Path(parts.path[1:]).absolute())] if parts.scheme == "sqlite" else [])


def _ask(nodes: Sequence[str], question: Callable[..., Answer], *arguments: Any) -> dict[str, Answer]:
    """Call a function on each node and return its answers, leaving out the nodes that are lost meanwhile."""
    task = ray.remote(num_cpus=0, max_calls=1)(question)  # the process exits afterwards, which frees its CUDA context
    calls = {
        name: task.options(scheduling_strategy=NodeAffinitySchedulingStrategy(name, soft=False)).remote(*arguments)
        for name in nodes
    }
    answers = {}
    for name, call in calls.items():
        try:
            answers[name] = ray.get(call)
        except ray.exceptions.RayTaskError as error:
            raise error.cause from None
        except ray.exceptions.RayError as error:
            logger.info("node %s did not answer: %s", name, error)
    return answers
