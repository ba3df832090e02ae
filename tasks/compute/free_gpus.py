"""Decides how many GPUs of a shared cluster a pool may use. Its other actors compute on CPUs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tasks.compute.contention import TRAINING, Claim, num_fitting
from tasks.compute.shares import Node, PoolResources


def gpus_for_pool(
    share: PoolResources, nodes: Mapping[str, Node], others: Sequence[Claim], pending: Sequence[Claim]
) -> int:
    """Return how many GPUs a pool may use, given the granted claims of ``others`` and those with precedence.

    A pool that is mostly CPU work waits for no GPU, and also leaves them to a training that is about to start. One that
    fills its GPUs waits for other pools, but not for a training, which may take days.
    """
    holders = [claim for claim in others if claim.purpose == TRAINING]
    wanted = 0.0
    if share.grows_on_cpus:
        holders = [claim for claim in others if share.is_background or not claim.is_background]
        wanted = sum(claim.resources.get("GPU", 0) for claim in pending if claim.purpose == TRAINING)
    held = {name: [claim for claim in holders if claim.node_id == name] for name in nodes}
    return max(0, sum(num_fitting({"GPU": 1}, nodes[name], held[name]) for name in nodes) - round(wanted))
