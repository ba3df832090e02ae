"""``python -m pipelines.runtime.start_worker NAME``: a Prefect worker that crashes the flow runs that have no process.

Prefect counts such a run against the limit of its work queue for ever, which would stop the queue's schedules. NAME
must stay the same over restarts, and differ from that of every other worker. ``silent_runs.yaml`` covers the runs of a
machine that does not come back.
"""

from __future__ import annotations

import argparse
import errno
import logging
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial

import psutil
from prefect.cli import app
from prefect.client.orchestration import get_client
from prefect.client.schemas.filters import FlowRunFilter, WorkPoolFilter
from prefect.client.schemas.objects import FlowRun, StateType
from prefect.states import Crashed

from pipelines.runtime.servers import WORK_POOL

logger = logging.getLogger(__name__)

_MAX_PENDING = timedelta(minutes=9)  # as in silent_runs.yaml
_CHECK_SECONDS = 60.0
_RAY_AGENT = ("127.0.0.1", 52365)  # it ends with its node
_MAX_REFUSED = 12


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name")
    parser.add_argument(
        "--with-ray-node",
        action="store_true",
        help="exit when this host's Ray node is gone, as after a restart of its head, so that both are started again",
    )
    given = parser.parse_args()
    name = given.name
    if given.with_ray_node:
        threading.Thread(target=_exit_with_ray_node, daemon=True).start()
    _crash_runs(partial(_was_taken_by, name), "its worker was restarted")
    threading.Thread(target=_watch_pending_runs, daemon=True).start()
    sys.argv = ["prefect", "worker", "start", "--pool", WORK_POOL, "--name", name]
    app()


def _exit_with_ray_node() -> None:
    _wait_until_closed(_RAY_AGENT)
    logger.error("the Ray node of this worker is gone, so the worker exits; start both again")
    os._exit(1)  # Prefect would wait for its flow runs, which wait for Ray


def _wait_until_closed(address: tuple[str, int], interval_seconds: float = 5.0) -> None:
    """Return once a port has refused several connections in a row. A busy machine is slow, but does not refuse."""
    num_refused = 0
    while num_refused < _MAX_REFUSED:
        time.sleep(interval_seconds)
        with socket.socket() as probe:
            num_refused = num_refused + 1 if probe.connect_ex(address) == errno.ECONNREFUSED else 0


def _was_taken_by(worker: str, run: FlowRun) -> bool:
    """A worker labels a run a moment after it has made it pending, and may be killed in between."""
    is_pending = run.state_type == StateType.PENDING
    return run.labels.get("prefect.worker.name", worker if is_pending else None) == worker


def _never_started(run: FlowRun) -> bool:
    return run.state is not None and run.state.is_pending() and datetime.now(UTC) - run.state.timestamp > _MAX_PENDING


def _watch_pending_runs() -> None:
    """A worker drops a run if the server restarts while the worker takes it, and another worker may never return."""
    while True:
        try:
            _crash_runs(_never_started, "its process did not start within nine minutes")
        except Exception as error:  # whatever the server's outage raises, the next check must take place
            logger.warning("could not check the pending flow runs: %s", error)
        time.sleep(_CHECK_SECONDS)


def _crash_runs(is_abandoned: Callable[[FlowRun], bool], reason: str) -> None:
    """Mark the pool's abandoned runs as crashed, except those that have a process on this machine."""
    alive = {(each.info["environ"] or {}).get("PREFECT__FLOW_RUN_ID") for each in psutil.process_iter(["environ"])}
    with get_client(sync_client=True) as client:
        for run in client.read_flow_runs(
            flow_run_filter=FlowRunFilter.model_validate({"state": {"type": {"any_": ["PENDING", "RUNNING"]}}}),
            work_pool_filter=WorkPoolFilter.model_validate({"name": {"any_": [WORK_POOL]}}),
        ):
            if str(run.id) not in alive and is_abandoned(run):
                logger.warning("flow run %s has crashed: %s", run.name, reason)
                client.set_flow_run_state(run.id, Crashed(message=reason), force=True)


if __name__ == "__main__":
    _main()
