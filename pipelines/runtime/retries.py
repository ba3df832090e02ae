"""Recovery from failures: retries of Prefect tasks, and the footage sources that failed deployment runs leave behind.

Failures of storage, network and processes are retried; bad input is not.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypedDict

from tasks.base.errors import DatasetError, FootageError, ModelNotFoundError, StorageError, TrainingError, WeightsError
from tasks.storage.retries import is_transient

if TYPE_CHECKING:
    from prefect.client.schemas.objects import FlowRun

logger = logging.getLogger(__name__)

_PERMANENT = (DatasetError, FootageError, ModelNotFoundError, TrainingError, WeightsError, TypeError, ValueError)
"""Errors that a retry cannot fix. ValueError includes ConfigError and InputError."""

_OUTAGE_DELAYS = (300, 600, 600, 600, 600, 600, 600)
"""Seconds between the additional retries of a deployment's run, which outlast an outage of 65 minutes."""

MAX_RUNS = 200  # Prefect's limit per request


def is_retryable(error: BaseException) -> bool:
    """Return whether Prefect should retry: true unless the error is permanent and has no transient cause."""
    return not isinstance(error, _PERMANENT) or is_transient(error)


class _RetryOptions(TypedDict):
    retry_condition_fn: Any
    retries: int
    retry_delay_seconds: list[float]


def retried(*delays: float) -> _RetryOptions:
    """Return the options for a ``@task`` that is retried after each of ``delays`` seconds.

    An interactive command prints a warning before each retry, and the error after the last one. A deployment's run is
    unattended, so it keeps retrying storage and network errors for about another hour.
    """

    def should_retry(task: object, task_run: Any, state: Any) -> bool:
        from prefect.runtime import deployment

        error = state.result(raise_on_failure=False)
        if not is_retryable(error):
            return False
        if deployment.id is not None:  # Prefect logs the retry itself
            return task_run.run_count <= len(delays) or isinstance(error, StorageError | OSError)
        if task_run.run_count > len(delays):
            return False
        logger.warning("%s; trying again in %g s", error, delays[task_run.run_count - 1])
        return True

    return {
        "retries": len(delays) + len(_OUTAGE_DELAYS),
        "retry_delay_seconds": [*delays, *_OUTAGE_DELAYS],
        "retry_condition_fn": should_retry,
    }


def unseen_sources(runs: Sequence[FlowRun], dataset: str) -> list[str]:
    """Return the sources of the unsuccessful ``runs`` for this dataset.

    An event names new footage only once, so the next run picks up what its unsuccessful predecessors were given.
    A completed run has processed everything that was pending when it started, so earlier failures are ignored.
    """
    ended = [(run, run.state) for run in runs if run.state is not None and run.parameters.get("dataset") == dataset]
    began = [run.start_time for run, state in ended if state.is_completed() and run.start_time is not None]
    left = [run for run, state in ended if not state.is_completed() and (not began or state.timestamp >= max(began))]
    return list(dict.fromkeys(source for run in left for source in run.parameters.get("sources", ())))


def read_pending_sources(dataset: str) -> list[str]:
    """Return ``unseen_sources`` for the current deployment; an empty list outside a deployment."""
    from prefect.client.orchestration import get_client
    from prefect.client.schemas.filters import DeploymentFilter, FlowRunFilter
    from prefect.client.schemas.sorting import FlowRunSort
    from prefect.runtime import deployment

    if deployment.id is None:
        return []
    ended = ["COMPLETED", "FAILED", "CRASHED", "CANCELLED"]
    with get_client(sync_client=True) as client:
        runs = client.read_flow_runs(
            deployment_filter=DeploymentFilter.model_validate({"id": {"any_": [deployment.id]}}),
            flow_run_filter=FlowRunFilter.model_validate({"state": {"type": {"any_": ended}}}),
            sort=FlowRunSort.EXPECTED_START_TIME_DESC,
            limit=MAX_RUNS,
        )
    return unseen_sources(runs, dataset)
