"""What a command does when it is refused: by its own checks of the arguments, or by Prefect's server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from http import HTTPStatus
from typing import Any
from uuid import UUID

import wrapt

from pipelines.runtime.progress import has_progressed
from tasks.base.errors import (
    ConfigError,
    DatasetError,
    FootageError,
    GwmError,
    InputError,
    ModelNotFoundError,
    ServiceError,
    StorageError,
    WeightsError,
)
from tasks.storage.retries import is_transient

_BAD_INPUT = (ConfigError, DatasetError, FootageError, InputError, ModelNotFoundError, StorageError, WeightsError)

_created_runs: list[UUID] = []


@contextmanager
def tidy_refusals() -> Iterator[None]:
    """Run a command in the block. If its input is refused before any work is done, delete its flow runs.

    The terminal has the message, and on the server a typing error would look like a failure of the pipeline.

    Raises:
        ServiceError: Prefect's server has refused the password, or has failed.
    """
    _record_created_runs()
    _created_runs.clear()
    has_progressed.clear()
    try:
        yield
    except _BAD_INPUT as error:
        if _created_runs and not has_progressed.is_set() and not is_transient(error):
            _delete_runs(_created_runs)
        raise
    except Exception as error:
        if explained := _explain_server_error(error):
            raise explained from error
        raise


@cache
def _record_created_runs() -> None:
    def record(create: Callable[..., Any], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        run = create(*arguments, **options)
        _created_runs.append(run.id)
        return run

    wrapt.register_post_import_hook(
        lambda module: wrapt.wrap_function_wrapper(module, "FlowRunClient.create_flow_run", record),
        "prefect.client.orchestration._flow_runs.client",
    )


def _delete_runs(runs: list[UUID]) -> None:
    from prefect.client.orchestration import get_client
    from prefect.settings import PREFECT_CLIENT_MAX_RETRIES, temporary_settings

    with (
        suppress(Exception),  # the command's own error is the one to show
        temporary_settings({PREFECT_CLIENT_MAX_RETRIES: 3}),  # SQLite may be locked
        get_client(sync_client=True) as client,
    ):
        for run in reversed(runs):  # subflows first
            client.delete_flow_run(run)


def _explain_server_error(error: Exception) -> GwmError | None:
    """Return the one message for an error status of Prefect's server; None for any other error."""
    chain: list[Any] = [error]
    while (cause := chain[-1].__cause__ or chain[-1].__context__) and cause not in chain:
        chain.append(cause)
    response = next((each.response for each in chain if type(each).__name__ == "PrefectHTTPStatusError"), None)
    if response is None:
        return None
    server = f"the Prefect server at {response.url.netloc.decode()}"
    if response.status_code == HTTPStatus.UNAUTHORIZED:
        return ServiceError(
            f"{server} refused the password: run the `source` line that its `gwm up` printed, set "
            "PREFECT_API_AUTH_STRING, or unset PREFECT_API_URL"
        )
    if not response.is_server_error:
        return None
    # On a full disk the server cannot record the flow's own error, and so hides it.
    hidden = next((str(each) for each in chain if isinstance(each, GwmError)), None)
    advice = "check that its disk has free space, and its log in GWM_HOME/services"
    return ServiceError(hidden or f"{server} failed with status {response.status_code}: {advice}")
