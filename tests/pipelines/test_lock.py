"""One flow at a time writes to a dataset."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from pathlib import Path

import pytest
from prefect.client.orchestration import get_client
from prefect.concurrency.sync import concurrency
from prefect.settings import PREFECT_API_URL, temporary_settings

from pipelines.runtime.lock import dataset_lock


def locked(dataset: Path) -> list[tuple[str, int]]:
    """Return the names of the dataset's locks, with how many flows hold each."""
    with get_client(sync_client=True) as client:
        limits = client.read_global_concurrency_limits(limit=100)
    name = str(dataset).replace("/", "|")
    return [(limit.name, limit.active_slots) for limit in limits if limit.name.endswith(name)]


@pytest.mark.usefixtures("prefect_server")
def test_whoever_writes_to_a_dataset_keeps_others_out(tmp_path: Path) -> None:
    with dataset_lock(f"{tmp_path}/dataset/"), dataset_lock(str(tmp_path / "other")):
        ((name, num_holders),) = locked(tmp_path / "dataset")
        assert num_holders == 1
        with pytest.raises(TimeoutError), concurrency(name, timeout_seconds=0.5):
            pass
    assert locked(tmp_path / "dataset") == [(name, 0)]


def test_without_a_server_nothing_is_locked(tmp_path: Path) -> None:
    with (
        temporary_settings(restore_defaults={PREFECT_API_URL}),
        dataset_lock(str(tmp_path)),
        dataset_lock(str(tmp_path)),
    ):
        pass


@pytest.mark.minutes
@pytest.mark.usefixtures("prefect_server")
def test_a_live_holder_is_waited_for_and_a_silent_one_is_not(tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.setattr("pipelines.runtime.lock.HEARTBEAT_SECONDS", 0.2)
    monkeypatch.setattr("pipelines.runtime.lock.WAIT_SECONDS", 4.0)

    def write() -> None:
        with dataset_lock(str(tmp_path)):
            pass

    with ThreadPoolExecutor() as threads, dataset_lock(str(tmp_path)):
        second = threads.submit(copy_context().run, write)
        with pytest.raises(TimeoutError):
            second.result(timeout=10)
        # Prefect may delay the next request for the lock by more than 4 s, so the handover needs a longer wait.
        monkeypatch.setattr("pipelines.runtime.lock.WAIT_SECONDS", 120.0)
        with pytest.raises(TimeoutError):
            second.result(timeout=4)
    assert "waiting for the flow run" in caplog.text
    assert "continuing without" not in caplog.text
    monkeypatch.setattr("pipelines.runtime.lock.WAIT_SECONDS", 4.0)
    with concurrency(locked(tmp_path)[0][0]):
        write()
    assert "no heartbeat" in caplog.text
