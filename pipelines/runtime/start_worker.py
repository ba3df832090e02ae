"""``python -m pipelines.runtime.start_worker NAME``: a Prefect worker that crashes the flow runs that have no process.

Prefect counts such a run against the limit of its work queue for ever, which would stop the queue's schedules. NAME
must stay the same over restarts, and differ from that of every other worker. ``silent_runs.yaml`` covers the runs of a
machine that does not come back.
"""

from __future__ import annotations

import argparse
import logging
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


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name")
    name = parser.parse_args().name
    _crash_runs(partial(_was_taken_by, name), "its worker was restarted")
    threading.Thread(target=_watch_pending_runs, daemon=True).start()
    sys.argv = ["prefect", "worker", "start", "--pool", WORK_POOL, "--name", name]
    app()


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
