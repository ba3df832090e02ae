"""Best-effort requests to the Prefect server, such as artifacts: they run in a thread and never fail a flow."""

from __future__ import annotations

import contextvars
import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any
from uuid import UUID

WAIT_SECONDS = 5.0
"""The longest that ``wait_for`` blocks."""

logger = logging.getLogger(__name__)
_is_unreachable = threading.Event()


def report(send: Callable[[], object]) -> Future[None]:
    """Call ``send`` in a background thread, without retries. Consecutive failures are logged once."""
    done: Future[None] = Future()
    context = contextvars.copy_context()  # identifies the server and the flow run
    threading.Thread(target=lambda: done.set_result(context.run(_try, send)), name="report", daemon=True).start()
    return done


def wait_for(sending: Future[None]) -> None:
    """Wait for a request to finish, at most ``WAIT_SECONDS``."""
    wait([sending], WAIT_SECONDS)


def revive_if_crashed() -> None:
    """Return the current flow run to Running if Prefect has marked it as crashed.

    The automation in infra/silent_runs.yaml does that when heartbeats are missing, which also happens during a server
    outage or while a laptop sleeps.
    """
    from prefect.client.orchestration import get_client
    from prefect.runtime import flow_run
    from prefect.states import Running

    if flow_run.id is None:
        return
    with get_client(sync_client=True) as client:
        state = client.read_flow_run(UUID(flow_run.id)).state
        if state is not None and state.is_crashed():
            running: Any = Running(message="still running after missed heartbeats")
            client.set_flow_run_state(UUID(flow_run.id), running, force=True)


def _try(send: Callable[[], object]) -> None:
    from prefect.settings import PREFECT_CLIENT_MAX_RETRIES, temporary_settings

    try:
        with temporary_settings({PREFECT_CLIENT_MAX_RETRIES: 0}):
            send()
        _is_unreachable.clear()
    except Exception as error:  # no failure to report progress justifies ending the flow
        if not _is_unreachable.is_set():
            logger.warning("continuing without progress reports, since the Prefect server is unreachable: %r", error)
        _is_unreachable.set()
