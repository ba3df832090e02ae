"""What flows do while Prefect's server is away, and what they remember of runs that ended badly."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from prefect import flow
from prefect.client.orchestration import get_client
from prefect.runtime import flow_run
from prefect.settings import PREFECT_API_URL, temporary_settings
from prefect.states import Cancelled, Completed, Crashed, Failed, State

from pipelines.ingest import add_unseen, ingest_footage
from pipelines.runtime.lock import dataset_lock
from pipelines.runtime.progress import Progress, publish_table, report, revive_if_crashed, wait_for
from pipelines.runtime.retries import read_pending_sources, retried, unseen_sources
from tasks.base.errors import ConfigError, StorageError


@pytest.fixture
def _no_server() -> Iterator[None]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"http://127.0.0.1:{free.getsockname()[1]}/api"
    with temporary_settings({PREFECT_API_URL: address}):
        yield


@pytest.mark.usefixtures("_no_server")
def test_work_goes_on_without_a_server_which_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    with Progress("count", key="count") as progress:
        for number in range(3):
            progress(number, 3)
    publish_table([{"a": 1}], key="table", description="a table")
    assert caplog.text.count("continuing without progress reports") == 1
    arrived: list[str] = []
    wait_for(report(lambda: arrived.append("a report")))
    assert arrived == ["a report"]


@pytest.mark.slow
@pytest.mark.usefixtures("_no_server")
def test_a_dataset_is_written_without_a_server_and_errors_of_the_work_are_its_own() -> None:
    with dataset_lock("dataset"):
        pass
    with pytest.raises(StorageError, match="disk full"), dataset_lock("dataset"):
        raise StorageError("disk full")


@pytest.mark.usefixtures("prefect_server")
def test_a_flow_run_marked_as_crashed_returns_to_running() -> None:
    @flow
    def silent() -> str | None:
        run_id = UUID(flow_run.id)
        with get_client(sync_client=True) as client:
            client.set_flow_run_state(run_id, Crashed(), force=True)
            wait_for(report(revive_if_crashed))
            return client.read_flow_run(run_id).state_name

    assert silent() == "Running"


@pytest.mark.usefixtures("prefect_server")
def test_the_next_run_of_a_deployment_covers_the_sources_of_a_cancelled_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    given = {"sources": ["usual"], "dataset": "d"}
    deployment = ingest_footage.to_deployment("told-by-events", parameters=given).apply()
    with get_client(sync_client=True) as client:
        told = client.create_flow_run_from_deployment(deployment, parameters={"sources": ["site 7"]})
        client.set_flow_run_state(told.id, Cancelled(), force=True)
    assert add_unseen.fn(["usual"], "d") == ["usual"]  # of no deployment
    monkeypatch.setenv("PREFECT__RUNTIME__DEPLOYMENT__ID", str(deployment))
    assert read_pending_sources("d") == ["site 7"]
    assert read_pending_sources("another") == []


@pytest.mark.usefixtures("prefect_server")
def test_steps_and_tables_reach_the_log_of_the_flow_run(caplog: pytest.LogCaptureFixture) -> None:
    @flow
    def counts() -> None:
        with Progress("count", key="count") as progress:
            progress(12, 12, "sheep")
        publish_table([{"sheep": n, "kg": 100 / 3, "name": None} for n in range(12)], key="flock", description="Flock")

    counts()
    logged = [record.getMessage() for record in caplog.records if record.name == "prefect.flow_runs"]
    assert {"count: started", "count: 12/12 sheep"} <= set(logged)
    (table,) = [message.splitlines() for message in logged if message.startswith("Flock")]
    assert (table[1], table[-1]) == ("sheep: 0, kg: 33.33", "and 2 more in the artifact flock")


def at(hour: int) -> datetime:
    return datetime(2026, 1, 1, hour, tzinfo=UTC)


def run(state: State[Any], begins: int, ends: int, *sources: str, dataset: str = "d") -> Any:
    state = state.model_copy(update={"timestamp": at(ends)})
    return SimpleNamespace(state=state, start_time=at(begins), parameters={"dataset": dataset, "sources": [*sources]})


def test_sources_of_failed_runs_are_kept_until_a_run_completes() -> None:
    told = [
        run(Failed(), 1, 2, "long ago"),
        run(Completed(), 3, 6, "usual"),
        run(Crashed(), 3, 4, "site 1"),  # while the good one was running, which may not have seen it
        run(Cancelled(), 7, 7, "site 2", "usual"),
        run(Failed(), 8, 9, "site 1", "site 3"),
        run(Failed(), 8, 9, "site 4", dataset="another"),
    ]
    assert unseen_sources(told, "d") == ["site 1", "site 2", "usual", "site 3"]
    assert unseen_sources([*told, run(Completed(), 10, 11, "usual")], "d") == []
    assert unseen_sources([*told, run(Completed(), 10, 11, dataset="another")], "d") != []
    assert unseen_sources(told[:1], "d") == ["long ago"]
    assert unseen_sources([], "d") == []


@pytest.mark.parametrize(
    ("error", "attended", "unattended"),
    [
        (StorageError("no answer"), [True, True, False], [True, True, True]),
        (ConnectionError("no answer"), [True, True, False], [True, True, True]),
        (RuntimeError("a worker died"), [True, True, False], [True, True, False]),
        (ConfigError("no such key"), [False] * 3, [False] * 3),
    ],
)
def test_only_unattended_runs_retry_for_an_hour(
    error: Exception, attended: list[bool], unattended: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    options = retried(2, 10)
    assert sum(options["retry_delay_seconds"]) > 3600
    assert len(options["retry_delay_seconds"]) == options["retries"]

    def decisions() -> list[bool]:
        state = Failed(data=error)
        return [options["retry_condition_fn"](None, SimpleNamespace(run_count=count), state) for count in (1, 2, 3)]

    assert decisions() == attended
    monkeypatch.setenv("PREFECT__RUNTIME__DEPLOYMENT__ID", "nightly")
    assert decisions() == unattended
