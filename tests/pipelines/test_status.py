"""``gwm status`` with a Prefect server, and with nothing at all."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from prefect import flow
from prefect.client.orchestration import get_client
from prefect.settings import PREFECT_API_URL, temporary_settings
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.runtime.environment import load_settings
from pipelines.runtime.status import read_status
from tasks.promotion.ledger import promote
from tasks.registry.registry import register_model
from tasks.registry.runs import find_or_create_run
from tests.tasks.support.training_data import write_dataset


@flow(name="status-of-failures")
def fails() -> None:
    raise ValueError("no room\nfor more")


@flow(name="status-of-schedules")
def waits(dataset: str) -> None:
    pass


@pytest.mark.usefixtures("prefect_server")
def test_it_shows_runs_champions_and_datasets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.registry.registry.find_damage", lambda *_: None)  # the versions have no files
    settings = load_settings()
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4, 4))
    tags = {"gwm.dataset_uri": dataset, "gwm.dataset_version": 0}
    run = find_or_create_run(settings, "training", tags=tags, params={})
    register_model(settings, name="owls", run_id=run.run_id)
    decided = promote("models:/owls/1", "better", settings)
    with pytest.raises(ValueError, match="no room"):
        fails()
    deployment = waits.to_deployment(
        "nightly", cron="30 2 * * *", parameters={"dataset": f"{tmp_path}/deployed"}
    ).apply()
    with get_client(sync_client=True) as client:  # as the server does every minute; SQLAlchemy 2.1 broke it
        client._client.post(f"/deployments/{deployment}/schedule").raise_for_status()

    status = read_status(settings)
    assert status.servers[0]["state"] == "running"
    runs = {row["flow"]: row for row in status.runs}
    assert (runs["status-of-failures"]["state"], runs["status-of-schedules"]["state"]) == ("failed", "scheduled")
    assert runs["status-of-failures"]["message"].endswith("no room")
    assert runs["status-of-schedules"]["time"].endswith(" 02:30")
    assert [row["flow"] for row in status.runs].count("status-of-schedules") == 1  # only the next night
    (champion,) = status.champions
    assert (champion["champion"], champion["why"]) == ("models:/owls/1", "better")
    assert champion["since"] == decided.time.strftime("%Y-%m-%d %H:%M")
    assert {"what": "dataset", "value": f"{tmp_path}/deployed", "used by": "nightly"} in status.deployments
    datasets = {row["dataset"]: row for row in status.datasets}
    assert "no dataset at" in datasets[f"{tmp_path}/deployed"]["problem"]
    assert str(settings.home_path / "dataset") not in datasets  # the default, which no deployment uses
    trained_on = datasets[dataset]
    assert (trained_on["dataset"], trained_on["version"], trained_on["videos"]) == (dataset, 0, 2)


@pytest.mark.slow
def test_it_needs_no_server(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    with temporary_settings(restore_defaults={PREFECT_API_URL}):
        shown, told = (
            CliRunner().invoke(app, ["status", "--dataset", dataset, *options]) for options in ((), ("--json",))
        )
    assert shown.exit_code == 0, shown.output
    assert "not running: gwm up starts it" in shown.output
    assert json.loads(told.output)["datasets"][0]["videos"] == 1


ONLY_READS = """
import sys
from pipelines.cli import app
for command in ("status", "show", "datasets"):
    assert not app([command, "--dataset", sys.argv[1]], standalone_mode=False)
assert not app(["decisions", "owls", "--replay"], standalone_mode=False)
assert not {"torch", "ray"} & set(sys.modules)
"""


@pytest.mark.slow
def test_commands_that_only_read_import_neither_torch_nor_ray(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.registry.registry.find_damage", lambda *_: None)  # the versions have no files
    settings = load_settings()
    run = find_or_create_run(settings, "training", tags={}, params={})
    promote(register_model(settings, name="owls", run_id=run.run_id).reference, "better", settings)
    subprocess.run([sys.executable, "-c", ONLY_READS, write_dataset(tmp_path, num_frames=(4,))], check=True)
