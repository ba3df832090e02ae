"""A lock that lets one flow at a time write to a dataset, across processes and machines.

The lock is a global concurrency limit of Prefect, whose lease expires when its holder is killed. A server that has lost
its leases never releases it, and does not tell that from a live holder. So the holder also writes a heartbeat into a
Prefect variable, and the others wait for as long as that changes.
"""

from __future__ import annotations

import hashlib
import logging
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context
from typing import Any

from tasks.storage.location import location

logger = logging.getLogger(__name__)

LEASE_SECONDS = 60.0
"""How long a killed flow keeps the lock; this is Prefect's minimum. A running flow renews its lease."""

HEARTBEAT_SECONDS = 60.0

WAIT_SECONDS = 3600.0
"""A flow continues without the lock after this time without a heartbeat of its holder."""

_FEW_RETRIES = 3  # about 15 s; a flow's other requests may retry for an hour


@contextmanager
def dataset_lock(dataset: str) -> Iterator[None]:
    """Wait until no other flow is writing to the dataset, so that two flows do not process the same footage.

    The lock covers all flows of one server. Without a reachable server there is no lock. It only avoids duplicate
    work: transactions keep the dataset consistent with concurrent writers.
    """
    from prefect.settings import PREFECT_API_URL, PREFECT_CLIENT_MAX_RETRIES, temporary_settings

    held = ExitStack()
    few_retries = {PREFECT_CLIENT_MAX_RETRIES: _FEW_RETRIES}
    if PREFECT_API_URL.value() is not None:
        uri = location(dataset).uri
        with temporary_settings(few_retries):
            try:
                _acquire(uri, held)
            except Exception as error:  # the server is unreachable
                logger.warning("continuing without the lock of %s, because a request to Prefect failed: %r", uri, error)
    try:
        yield
    finally:
        with temporary_settings(few_retries), suppress(Exception):  # the lease expires soon anyway
            held.close()


def _acquire(uri: str, held: ExitStack) -> None:
    """Put the lock and its heartbeat into ``held``, unless a holder without a heartbeat keeps it."""
    from prefect.client.orchestration import get_client
    from prefect.concurrency.sync import concurrency
    from prefect.exceptions import ObjectAlreadyExists
    from prefect.variables import Variable

    name = f"write to {uri.replace('/', '|')}"  # Prefect allows no slash
    variable = f"gwm_lock_{hashlib.sha256(uri.encode()).hexdigest()[:16]}"
    with get_client(sync_client=True) as client:
        with suppress(ObjectAlreadyExists):  # another flow was faster
            client.upsert_global_concurrency_limit_by_name(name, 1)
        is_taken = client.read_global_concurrency_limit_by_name(name).active_slots > 0
    while True:
        beat: Any = Variable.get(variable, {})
        if is_taken:
            logger.warning("waiting for %s, which is writing to %s", beat.get("holder", "another flow"), uri)
        try:
            held.enter_context(concurrency(name, timeout_seconds=WAIT_SECONDS, lease_duration=LEASE_SECONDS))
        except TimeoutError:
            is_taken = True
        else:
            held.enter_context(_heartbeat(variable))
            return
        if Variable.get(variable, {}) == beat:
            logger.warning("continuing without the lock of %s, whose holder has sent no heartbeat for an hour", uri)
            return


@contextmanager
def _heartbeat(variable: str) -> Iterator[None]:
    from prefect.runtime import flow_run
    from prefect.variables import Variable

    holder = f"the flow run {flow_run.name} of {flow_run.flow_name} on {socket.gethostname()}"
    has_ended = threading.Event()

    def beat() -> None:
        while not has_ended.is_set():
            with suppress(Exception):  # the server is unreachable
                Variable.set(variable, {"holder": holder, "time": time.time()}, overwrite=True)
            has_ended.wait(HEARTBEAT_SECONDS)

    threading.Thread(target=copy_context().run, args=(beat,), daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
