"""Retry policy of Prefect tasks: failures of storage, network and processes are retried, bad input is not."""

from __future__ import annotations

import logging
from typing import Any, TypedDict

from tasks.errors import DatasetError, FootageError, ModelNotFoundError, StorageError, TrainingError, WeightsError
from tasks.storage import is_transient

logger = logging.getLogger(__name__)

_PERMANENT = (DatasetError, FootageError, ModelNotFoundError, TrainingError, WeightsError, TypeError, ValueError)
"""Errors that a retry cannot fix. ValueError includes ConfigError and InputError."""

_OUTAGE_DELAYS = (300, 600, 600, 600, 600, 600, 600)
"""Seconds between the additional retries of a deployment's run, which outlast an outage of 65 minutes."""


def is_retryable(task: object, task_run: object, state: Any) -> bool:
    """Return whether Prefect should retry: true unless the error is permanent and has no transient cause."""
    error = state.result(raise_on_failure=False)
    return not isinstance(error, _PERMANENT) or is_transient(error)


class _RetryOptions(TypedDict):
    retry_condition_fn: Any


class _AllRetryOptions(_RetryOptions):
    retries: int
    retry_delay_seconds: list[float]


RETRY_TRANSIENT: _RetryOptions = {"retry_condition_fn": is_retryable}
"""Options for a ``@task`` with retries that exclude permanent errors from them."""


def retried(*delays: float) -> _AllRetryOptions:
    """Return the options for a ``@task`` that is retried after each of ``delays`` seconds.

    An interactive command prints a warning before each retry, and the error after the last one. A deployment's run is
    unattended, so it keeps retrying storage and network errors for about another hour.
    """

    def should_retry(task: object, task_run: Any, state: Any) -> bool:
        if not is_retryable(task, task_run, state):
            return False
        error = state.result(raise_on_failure=False)
        if _is_unattended():  # Prefect logs the retry itself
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


def _is_unattended() -> bool:
    from prefect.runtime import deployment

    return deployment.id is not None
