"""A lock that lets one flow at a time write to a dataset, across processes and machines."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress

from tasks.storage import location

logger = logging.getLogger(__name__)

LEASE_SECONDS = 60.0
"""How long a killed flow keeps the lock; this is Prefect's minimum. A running flow renews its lease."""

WAIT_SECONDS = 3600.0
"""After this wait a flow continues without the lock, which a server that lost its leases would never release."""


_FEW_RETRIES = 3  # about 15 s; a flow's other requests may retry for an hour


@contextmanager
def dataset_lock(dataset: str) -> Iterator[None]:
    """Wait until no other flow is writing to the dataset, so that two flows do not process the same footage.

    The lock is a global concurrency limit of Prefect and covers all flows of one server. Without a reachable server
    there is no lock. It only avoids duplicate work: transactions keep the dataset consistent with concurrent writers.
    """
    from prefect.settings import PREFECT_API_URL, PREFECT_CLIENT_MAX_RETRIES, temporary_settings

    lock: AbstractContextManager[None] = nullcontext()
    few_retries = {PREFECT_CLIENT_MAX_RETRIES: _FEW_RETRIES}
    if PREFECT_API_URL.value() is not None:
        with temporary_settings(few_retries):
            lock = _acquire(f"write to {location(dataset).uri.replace('/', '|')}")  # Prefect allows no slash
    try:
        yield
    finally:
        with temporary_settings(few_retries), suppress(Exception):  # the lease expires soon anyway
            lock.__exit__(None, None, None)


def _acquire(name: str) -> AbstractContextManager[None]:
    """Acquire the lock and return it; return a no-op context if it cannot be acquired."""
    from prefect import get_run_logger
    from prefect.client.orchestration import get_client
    from prefect.concurrency.sync import concurrency
    from prefect.exceptions import ObjectAlreadyExists

    lock = concurrency(name, timeout_seconds=WAIT_SECONDS, lease_duration=LEASE_SECONDS)
    try:
        with get_client(sync_client=True) as client, suppress(ObjectAlreadyExists):  # another flow was faster
            client.upsert_global_concurrency_limit_by_name(name, 1)
        lock.__enter__()
    except TimeoutError:
        get_run_logger().warning("another flow has held the lock %r for an hour; continuing without it", name)
    except Exception as error:  # the server is unreachable
        logger.warning("continuing without the lock %r, because the request to Prefect failed: %r", name, error)
    else:
        return lock
    return nullcontext()
