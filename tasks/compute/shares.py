"""Sizing of actor pools: how many actors run at once, and which resources each one reserves.

These are pure functions of a job's needs and the nodes' resources. The module does not import Ray.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tasks.base.errors import ConfigError
from tasks.base.settings import Settings

MAX_PENDING_ACTORS = 100
"""Most actors kept pending on a cluster to make its autoscaler add nodes. Creating each costs the driver 17 ms."""

MAX_ACTOR_CPUS = 4
"""Most CPUs that one actor reserves on a shared cluster, where a request for a whole node could wait for hours."""

_RAY_UNITS = 10_000  # Ray counts CPUs and GPUs in ten-thousandths (kResourceUnitScaling)

Node = Mapping[str, float]
"""A node's resources under Ray's names: ``CPU``, ``GPU``, and ``memory`` in bytes."""


@dataclass(frozen=True, kw_only=True)
class Needs:
    """The resources that one worker process needs in addition to a CPU.

    Attributes:
        memory: Peak memory in bytes.
        gpu: Fraction of a GPU that the process keeps busy; 0 if the work does not benefit from a GPU.
    """

    memory: float
    gpu: float = 0.0


@dataclass(frozen=True, kw_only=True)
class PoolResources:
    """The size of an actor pool, and the CPUs, GPUs and bytes of memory that each actor reserves.

    With ``num_actors=0`` the calling process does the work. Up to ``num_waiting`` additional actors are kept pending in
    Ray's queue, and join the pool when the cluster has capacity for them. In a pool with GPUs, ``num_without_gpu`` of
    the ``num_actors`` see no GPU and use the remaining CPUs. ``requires_gpu`` makes an unusable GPU an error, and
    ``is_cluster`` says that actors may run on other machines. With ``grows_on_cpus`` the additional actors ask for no
    GPU. ``purpose`` names the work in the messages of waiting jobs, and background work yields its actors to them.
    """

    num_actors: int
    num_cpus: float
    num_gpus: float
    memory: int = 0
    num_waiting: int = 0
    num_without_gpu: int = 0
    requires_gpu: bool = False
    is_cluster: bool = False
    grows_on_cpus: bool = False
    purpose: str = "a worker pool"
    is_background: bool = False

    @property
    def device(self) -> str:
        """Torch device of an actor; ``usable_device`` turns it into ``cpu`` in an actor without a GPU."""
        return "cuda" if self.num_gpus else "cpu"

    @property
    def num_threads(self) -> int:
        """Threads that an actor may keep busy."""
        return max(1, int(self.num_cpus))


HERE = PoolResources(num_actors=0, num_cpus=0, num_gpus=0)
"""An empty pool: the calling process does the work."""


def size_pool(needs: Needs, nodes: Sequence[Node], num_items: int, settings: Settings) -> PoolResources:
    """Choose the number of actors for ``num_items`` items, and divide the nodes' CPUs among them.

    Work that benefits from a GPU fills the GPUs first. If it needs only a fraction of one, it is mostly CPU work, and
    the remaining CPUs get actors without a GPU, unless ``GWM_DEVICE=cuda``. Work that needs a whole GPU gets none,
    because the job would wait for their items long after the GPUs had finished.

    On a cluster, additional actors are left pending so that the autoscaler can add nodes: GPU nodes only for work that
    fills a GPU. ``settings.ingest_actors`` overrides the number of actors, which then all share the GPUs.

    Raises:
        ConfigError: The settings require CUDA and the work could use it, but no node has a GPU.
    """
    if settings.ingest_actors == 0:
        return HERE
    workers = [node for node in nodes if node.get("CPU", 0) >= 1]
    with_gpu = [node for node in workers if node.get("GPU", 0) >= 1]
    if needs.gpu and settings.device == "cuda" and not with_gpu:
        raise ConfigError("GWM_DEVICE=cuda, but Ray sees no GPU; use auto or cpu, or start Ray with GPUs")
    gpu = needs.gpu if with_gpu and settings.device != "cpu" else 0.0
    is_mixed = 0 < gpu < 1 and settings.device == "auto" and not settings.ingest_actors
    if is_mixed:
        spare = [_capacity(node, needs.memory, 0) - _gpu_capacity(node, needs) for node in workers]
    else:
        workers = (with_gpu if gpu else workers) or [{"CPU": 1}]  # a cluster may scale up from no worker nodes
        spare = [0] * len(workers)
    capacities = [_gpu_capacity(node, needs) if gpu else _capacity(node, needs.memory, 0) for node in workers]
    first = max(1, min(num_items, settings.ingest_actors or sum(capacities)))
    without_gpu = max(0, min(num_items - first, sum(spare)))
    loads = list(zip(workers, _spread(first, capacities), _spread(without_gpu, spare), strict=True))
    counts = [(node, count + others) for node, count, others in loads if count + others]
    number = first + without_gpu
    is_cluster = settings.ray_address is not None
    return PoolResources(
        num_actors=number,
        num_cpus=min(
            MAX_ACTOR_CPUS if is_cluster else math.inf, *(_share(node["CPU"], count) for node, count in counts)
        ),
        # Several actors may share a GPU, but no actor spans two.
        num_gpus=min(_share(1, math.ceil(count / node["GPU"])) for node, count, _ in loads if count) if gpu else 0,
        memory=int(min(needs.memory, *(node.get("memory", math.inf) / count for node, count in counts))),
        num_waiting=min(num_items - number, MAX_PENDING_ACTORS) if is_cluster and not settings.ingest_actors else 0,
        num_without_gpu=without_gpu,
        requires_gpu=bool(gpu) and settings.device == "cuda",
        is_cluster=is_cluster,
        grows_on_cpus=is_mixed and is_cluster,
    )


def _spread(number: int, capacities: Sequence[int]) -> list[int]:
    """Return the most actors that each node gets if all are equally loaded."""
    return [math.ceil(number * capacity / sum(capacities)) if capacity else 0 for capacity in capacities]


def _gpu_capacity(node: Node, needs: Needs) -> int:
    """Return how many actors with a GPU fit on a node."""
    return _capacity(node, needs.memory, needs.gpu) if node.get("GPU", 0) >= 1 else 0


def _capacity(node: Node, memory: float, gpu: float) -> int:
    """Return how many actors fit on a node; at least one, even if it gets less memory than it needs."""
    limits = [node["CPU"], node.get("memory", math.inf) / memory, node["GPU"] / gpu if gpu else math.inf]
    return max(1, int(min(limits)))


def _share(available: float, number: int) -> float:
    """Return each actor's part of a resource such that all ``number`` fit: a whole number, or a fraction below 1.

    Fractions are rounded down because Ray rounds to the nearest ten-thousandth: three times 2/3 would exceed 2, and the
    third actor would never start.
    """
    return available // number or available * _RAY_UNITS // number / _RAY_UNITS
