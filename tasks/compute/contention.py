"""Reads which jobs hold the resources of a Ray cluster, and which wait for them.

Ray has neither priorities nor preemption. Background pools therefore poll the head's tables and stop their own actors.
A pool writes its purpose into the names of its actors, so there is no state to clean up after a killed job.
"""

from __future__ import annotations

import logging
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

from tasks.compute.shares import Node
from tasks.text import plural

logger = logging.getLogger(__name__)

EXPLAIN_AFTER_SECONDS = 15.0
"""A job says for what it waits after this time, and again whenever the wait has doubled."""

TRAINING = "training"
"""The purpose of placement groups: of this project's jobs, only Ray Train uses them."""

_BACKGROUND = "gwm-background"
_FOREGROUND = "gwm"


@dataclass(frozen=True, kw_only=True)
class Claim:
    """The resources of one actor, or of one bundle of a placement group, such as a worker of Ray Train."""

    job_id: str
    purpose: str
    resources: Mapping[str, float]
    is_background: bool = False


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
                Claim(job_id=job_id, purpose=TRAINING, resources=dict(it.unit_resources)) for it in group.bundles
            ]
    return [claim for claim in claims if claim.resources.get("CPU") or claim.resources.get("GPU")]


def _actor_claim(actor: Any) -> Claim:
    kind, _, rest = actor.name.partition("|")
    return Claim(
        job_id=actor.job_id.hex(),
        purpose=rest.rpartition("|")[0] if kind in (_BACKGROUND, _FOREGROUND) else f"the actor {actor.class_name}",
        resources=dict(actor.required_resources),
        is_background=kind == _BACKGROUND,
    )


def with_precedence(pending: Sequence[Claim], nodes: Sequence[Node]) -> list[Claim]:
    """Return the claims that background work must yield to. One that fits on no node would pause it for nothing."""

    def fits(claim: Claim, node: Node) -> bool:
        return all(node.get(name, 0) >= amount for name, amount in claim.resources.items())

    return [claim for claim in pending if not claim.is_background and any(fits(claim, node) for node in nodes)]


def read_precedence() -> list[Claim]:
    """Return ``with_precedence`` for the running Ray."""
    return with_precedence(read_claims(pending=True), [node["Resources"] for node in ray.nodes() if node["Alive"]])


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
