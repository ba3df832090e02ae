"""Reads which jobs hold the resources of a Ray cluster, and which wait for them.

Ray has neither priorities nor preemption. Background pools therefore poll the head's tables and stop their own actors.
A pool writes its purpose into the names of its actors, so there is no state to clean up after a killed job.
"""

from __future__ import annotations

import logging
import math
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import ray
from ray._private.state import state
from ray.core.generated import gcs_pb2

from tasks.base.text import plural
from tasks.compute.shares import Node

logger = logging.getLogger(__name__)

EXPLAIN_AFTER_SECONDS = 15.0
"""A job says for what it waits after this time, and again whenever the wait has doubled."""

TRAINING = "training"
"""The purpose of placement groups: of this project's jobs, only Ray Train uses them."""

_BACKGROUND = "gwm-background"
_FOREGROUND = "gwm"
_ROUNDING = 1e-6


@dataclass(frozen=True, kw_only=True)
class Claim:
    """The resources of one actor, or of one bundle of a placement group, such as a worker of Ray Train."""

    job_id: str
    purpose: str
    resources: Mapping[str, float]
    is_background: bool = False
    node_id: str = ""
    """Where it was granted."""


def actor_name(purpose: str, *, is_background: bool) -> str:
    """Return a unique name from which other jobs read both arguments."""
    return f"{_BACKGROUND if is_background else _FOREGROUND}|{purpose}|{uuid4().hex}"


def read_claims(*, pending: bool) -> list[Claim]:
    """Return the claims on CPUs or GPUs that are pending, or those that are granted.

    Ray's public state API needs the dashboard, which these clusters do not run.
    """
    tables = state._connect_and_get_accessor()
    messages: Any = gcs_pb2
    claims = []
    for actor_state in ("PENDING_CREATION", "RESTARTING") if pending else ("ALIVE",):
        actors = map(messages.ActorTableData.FromString, tables.get_actor_table(None, actor_state))
        claims += [_actor_claim(actor) for actor in actors]
    for group in map(messages.PlacementGroupTableData.FromString, tables.get_placement_group_table()):
        if group.state in ((group.PENDING, group.RESCHEDULING) if pending else (group.CREATED,)):
            job_id = group.creator_job_id.hex()
            claims += [
                Claim(job_id=job_id, purpose=TRAINING, resources=dict(it.unit_resources), node_id=it.node_id.hex())
                for it in group.bundles
            ]
    return [claim for claim in claims if claim.resources.get("CPU") or claim.resources.get("GPU")]


def _actor_claim(actor: Any) -> Claim:
    kind, _, rest = actor.name.partition("|")
    return Claim(
        job_id=actor.job_id.hex(),
        purpose=rest.rpartition("|")[0] if kind in (_BACKGROUND, _FOREGROUND) else f"the actor {actor.class_name}",
        resources=dict(actor.required_resources),
        is_background=kind == _BACKGROUND,
        node_id=actor.node_id.hex(),
    )


def with_precedence(pending: Sequence[Claim], nodes: Sequence[Node]) -> list[Claim]:
    """Return the claims that background work must yield to. One that fits on no node would pause it for nothing."""

    def fits(claim: Claim, node: Node) -> bool:
        return all(node.get(name, 0) >= amount for name, amount in claim.resources.items())

    return [claim for claim in pending if not claim.is_background and any(fits(claim, node) for node in nodes)]


def read_precedence() -> list[Claim]:
    """Return ``with_precedence`` for the running Ray."""
    return with_precedence(read_claims(pending=True), list(read_nodes().values()))


def read_nodes() -> dict[str, Node]:
    """Return the resources of the live nodes, by their ids."""
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}


def num_fitting(wanted: Mapping[str, float], node: Node, granted: Sequence[Claim]) -> int:
    """Return how many claims of these resources fit on a node beside the ones ``granted`` there.

    Ray does not say which GPU an actor has, so each fraction of a GPU counts as a whole one against a claim for that.
    """

    def used(name: str) -> float:
        amounts = [claim.resources.get(name, 0) for claim in granted]
        return sum(map(math.ceil, amounts)) if name == "GPU" and wanted[name] >= 1 else sum(amounts)

    free = {name: node.get(name, 0) - used(name) + _ROUNDING for name in wanted if wanted[name]}
    return max(0, min(int(amount / wanted[name]) for name, amount in free.items()))


def choose_yielding(
    pending: Sequence[Claim], nodes: Mapping[str, Node], others: Sequence[Claim], own: Sequence[Claim]
) -> list[int]:
    """Return the indices of those ``own`` claims that the pending ones lack; the first are given up first.

    A pending claim that fits beside the granted ones is only starting, and one that others keep out gains nothing.
    """
    taken = {name: [claim for claim in others if claim.node_id == name] for name in nodes}
    held = {name: [number for number, claim in enumerate(own) if claim.node_id == name] for name in nodes}

    def lacked(claim: Claim, name: str) -> list[int] | None:
        yielded = list[int]()
        kept = list(held[name])
        if not num_fitting(claim.resources, nodes[name], taken[name]):
            return None
        while not num_fitting(claim.resources, nodes[name], [*taken[name], *(own[number] for number in kept)]):
            yielded.append(kept.pop(0))
        for number in reversed(yielded[:]):  # an actor without a GPU stays if only a GPU is lacking
            if num_fitting(claim.resources, nodes[name], [*taken[name], *(own[each] for each in (*kept, number))]):
                kept.append(number)
                yielded.remove(number)
        return yielded

    chosen = list[int]()
    for claim in pending:
        options = {name: numbers for name in nodes if (numbers := lacked(claim, name)) is not None}
        if options:
            name = min(options, key=lambda name: sorted(options[name], reverse=True))
            taken[name].append(claim)
            held[name] = [number for number in held[name] if number not in options[name]]
            chosen += options[name]
    return chosen


def describe_claims(claims: Sequence[Claim]) -> str:
    """Return a phrase such as ``the ingest (8 workers of Ray job 02000000)``."""
    counts = Counter((claim.purpose, claim.job_id) for claim in claims)
    return ", ".join(f"{what} ({plural(n, 'worker')} of Ray job {job})" for (what, job), n in counts.most_common())


def explain_wait(purpose: str, job_id: str, pending: Sequence[Claim], granted: Sequence[Claim]) -> str | None:
    """Return why a job has no worker; None if it has one, or has asked for none."""

    def is_own(claim: Claim) -> bool:
        return claim.job_id == job_id and claim.purpose == purpose

    wanted = next(filter(is_own, pending), None)
    if wanted is None or any(map(is_own, granted)):
        return None
    needs = " and ".join(f"{wanted.resources[name]:g} {name}" for name in ("CPU", "GPU") if wanted.resources.get(name))
    cause = f"the cluster is in use by {describe_claims(granted)}" if granted else "Ray has not started one yet"
    return f"{purpose} waits for a worker with {needs}: {cause}"


@contextmanager
def explained_waits(purpose: str) -> Iterator[None]:
    """Log ``explain_wait`` from a thread while the block runs."""
    job_id = ray.get_runtime_context().get_job_id()
    has_ended = threading.Event()

    def watch() -> None:
        seconds = EXPLAIN_AFTER_SECONDS
        while not has_ended.wait(seconds):
            reason = explain_wait(purpose, job_id, read_claims(pending=True), read_claims(pending=False))
            if reason:
                logger.warning("%s", reason)
            seconds = 2 * seconds if reason else EXPLAIN_AFTER_SECONDS

    thread = threading.Thread(target=copy_context().run, args=(watch,), daemon=True)  # Prefect logs by context
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join(EXPLAIN_AFTER_SECONDS)
