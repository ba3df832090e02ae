"""Recovers the footage sources of deployment runs that failed, crashed or were cancelled.

An event names new footage only once. Prefect stores the parameters of every run, so the next run can pick up the
sources that its unsuccessful predecessors were given.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from prefect.client.schemas.objects import FlowRun

MAX_RUNS = 200  # Prefect's limit per request


def unseen_sources(runs: Sequence[FlowRun], dataset: str) -> list[str]:
    """Return the sources of the unsuccessful ``runs`` for this dataset.

    A completed run has processed everything that was pending when it started, so earlier failures are ignored.
    """
    ended = [(run, run.state) for run in runs if run.state is not None and run.parameters.get("dataset") == dataset]
    began = [run.start_time for run, state in ended if state.is_completed() and run.start_time is not None]
    left = [run for run, state in ended if not state.is_completed() and (not began or state.timestamp >= max(began))]
    return list(dict.fromkeys(source for run in left for source in run.parameters.get("sources", ())))


def read_pending_sources(dataset: str) -> list[str]:
    """Return ``unseen_sources`` for the current deployment; an empty list outside a deployment."""
    from prefect.client.orchestration import get_client
    from prefect.client.schemas.filters import (
        DeploymentFilter,
        DeploymentFilterId,
        FlowRunFilter,
        FlowRunFilterState,
        FlowRunFilterStateType,
    )
    from prefect.client.schemas.objects import StateType
    from prefect.client.schemas.sorting import FlowRunSort
    from prefect.runtime import deployment

    if deployment.id is None:
        return []
    ended = [StateType.COMPLETED, StateType.FAILED, StateType.CRASHED, StateType.CANCELLED]
    with get_client(sync_client=True) as client:
        runs = client.read_flow_runs(
            deployment_filter=DeploymentFilter(id=DeploymentFilterId(any_=[deployment.id])),
            flow_run_filter=FlowRunFilter(state=FlowRunFilterState(type=FlowRunFilterStateType(any_=ended))),
            sort=FlowRunSort.EXPECTED_START_TIME_DESC,
            limit=MAX_RUNS,
        )
    return unseen_sources(runs, dataset)
