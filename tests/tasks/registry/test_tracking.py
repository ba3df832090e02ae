from __future__ import annotations

import json
import logging
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from sqlalchemy import event
from sqlalchemy.engine import Engine

from tasks.base.errors import ConfigError, StorageError
from tasks.base.settings import Settings
from tasks.registry.runs import MetricPoint, PendingPoints, TrackedRun, find_or_create_run, mlflow_client
from tests.tasks.support.training_data import local_settings

POINTS = [
    MetricPoint(key="train/loss", value=1 / 3, step=20, timestamp_ms=1_700_000_000_000),
    MetricPoint(key="train/loss", value=0.1 + 0.2, step=40, timestamp_ms=1_700_000_001_000),
]


def history(settings: Settings, run: TrackedRun, key: str = "train/loss") -> list[tuple[int, float, int]]:
    points = mlflow_client(settings).get_metric_history(run.run_id, key)
    return sorted((point.step, point.value, point.timestamp) for point in points)


def test_a_training_has_one_run_however_often_it_starts(settings: Settings) -> None:
    first = find_or_create_run(settings, "one", tags={"a": 1, "gone": None}, params={"optimisation.num_steps": 5})
    first.set_status("FAILED")
    again = find_or_create_run(settings, "one", tags={"a": 2}, params={"optimisation.num_steps": 5})
    other = find_or_create_run(settings, "two", tags={}, params={})
    assert first.run_id == again.run_id != other.run_id
    run = mlflow_client(settings).get_run(first.run_id)
    assert run.info.status == "RUNNING"
    assert run.data.params == {"optimisation.num_steps": "5"}
    assert run.data.tags["a"] == "2"
    assert run.data.tags["gwm.training_id"] == "one"
    assert "gone" not in run.data.tags
    assert run.info.artifact_uri.startswith(settings.artifact_root)


def test_points_sent_twice_are_there_once(settings: Settings) -> None:
    run = find_or_create_run(settings, "twice", tags={}, params={})
    run.send(POINTS[:1])
    run.send(POINTS)
    run.send([*POINTS, *POINTS])
    assert history(settings, run) == [(point.step, point.value, point.timestamp_ms) for point in POINTS]


def test_more_points_than_a_request_takes(settings: Settings) -> None:
    run = find_or_create_run(settings, "many", tags={}, params={})
    run.send([MetricPoint(key="x", value=float(step), step=step, timestamp_ms=step) for step in range(2500)])
    assert [step for step, _, _ in history(settings, run, "x")] == list(range(2500))


def test_pending_points_survive_json_to_the_last_bit_and_go_when_they_have_arrived() -> None:
    pending = PendingPoints(points=list(POINTS))
    pending.add(60, {"train/loss": 1e-17, "train/gradient_norm": float("nan")})
    restored = PendingPoints.from_json(json.loads(json.dumps(pending.to_json())))
    assert repr(restored.points) == repr(pending.points)
    restored.drop(())
    assert len(restored.points) == 4
    restored.drop(restored.up_to(40))
    assert [point.step for point in restored.points] == [60, 60]  # no checkpoint has them yet
    restored.drop(restored.up_to(60))
    assert restored.points == []


def test_a_run_that_is_gone_is_an_error(settings: Settings) -> None:
    with pytest.raises(StorageError, match="MLflow could not log metrics"):
        TrackedRun(mlflow_client(settings), "0" * 32).send(POINTS)


def test_a_deleted_experiment_says_how_to_get_it_back(settings: Settings) -> None:
    gone = settings.model_copy(update={"mlflow_experiment": "gone"})
    find_or_create_run(gone, "x", tags={}, params={})
    client = mlflow_client(gone)
    client.delete_experiment(client.get_experiment_by_name("gone").experiment_id)
    with pytest.raises(ConfigError, match="'gone' is deleted: restore it with"):
        find_or_create_run(gone, "x", tags={}, params={})


def test_mlflow_starts_quietly(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    find_or_create_run(local_settings(tmp_path), "quiet", tags={}, params={})
    captured = capfd.readouterr()
    assert (captured.out, captured.err) == ("", "")
    assert logging.getLogger("alembic").level == logging.WARNING


def test_a_dead_server_and_a_missing_folder_are_errors_at_once(tmp_path: Path) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    for uri, complaint in (
        (f"http://127.0.0.1:{port}", f"no MLflow server at 127.0.0.1:{port}"),
        (f"sqlite:///{tmp_path}/no/such/folder/mlflow.db", "the folder does not exist"),
    ):
        settings = local_settings(tmp_path).model_copy(update={"mlflow_tracking_uri": uri})
        with pytest.raises(StorageError, match=complaint):
            find_or_create_run(settings, "lost", tags={}, params={})


@pytest.mark.slow
def test_a_full_disk_is_one_line(settings: Settings, caplog: pytest.LogCaptureFixture) -> None:
    def stop_growing(connection, cursor, *_) -> None:
        cursor.execute("PRAGMA max_page_count = 1")

    run = find_or_create_run(local_settings(settings.home_path / "full"), "full", tags={}, params={})
    logging.getLogger("mlflow").addHandler(caplog.handler)
    event.listen(Engine, "before_cursor_execute", stop_growing)
    try:
        with pytest.raises(StorageError, match=r"^MLflow could not set tags: the disk is full; free some space$"):
            run.set_tags({f"tag{number}": "x" * 4000 for number in range(200)})
    finally:
        event.remove(Engine, "before_cursor_execute", stop_growing)
        logging.getLogger("mlflow").removeHandler(caplog.handler)
    assert "SQLAlchemy" not in caplog.text


@pytest.mark.minutes(cpu=0.5)
def test_two_processes_open_a_new_store_at_once(tmp_path: Path) -> None:
    code = (
        "import sys, mlflow.store.tracking.sqlalchemy_store; from tasks.registry.versions import list_models; "
        "from tasks.base.settings import Settings; print(flush=True); input(); list_models(Settings(home=sys.argv[1]))"
    )
    command = [sys.executable, "-c", code, str(tmp_path)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen(command, **pipes) as first, subprocess.Popen(command, **pipes) as second:
        for process in (first, second):
            process.stdout.readline()
        for process in (first, second):
            process.stdin.write(b"\n")
    assert (first.returncode, second.returncode) == (0, 0)
    assert (tmp_path / "mlflow.db").exists()
