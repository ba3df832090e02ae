"""Prefect's and MLflow's servers are killed and started again while an ingest and a training go on."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from pipelines.runtime import servers
from pipelines.runtime.environment import environment_defaults, load_settings
from tasks.dataset.catalog import open_dataset
from tasks.registry.runs import mlflow_client
from tasks.training.driver.train import train
from tasks.training.state import mlflow
from tasks.training.state.run_folder import TrainingProgress
from tests.architecture import ROOT
from tests.pipelines.test_servers import free_port, log_in
from tests.startup import python_path
from tests.tasks.support.small_footage import write_clip
from tests.tasks.support.training_data import local_settings, tiny_experiment, write_dataset
from tests.tasks.training.test_train import curves

NUM_CLIPS = 3
FLOW_RUN = """
import sys
from pipelines.ingest import ingest_footage
from tasks.ingest.publisher import Publisher
from tasks.base.options import IngestPolicy

def wait_after_publishing(publisher, publish=Publisher.publish):
    publish(publisher)
    print("published", flush=True)
    sys.stdin.readline()

Publisher.publish = wait_after_publishing
ingest_footage([sys.argv[1]], sys.argv[2], policy=IngestPolicy(batch_videos=1))
"""


@pytest.mark.minutes(cpu=2)
@pytest.mark.timeout(1800)  # half a minute on a free machine
def test_an_ingest_goes_on_without_prefect_and_ends_well_when_it_is_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load_settings()
    port = free_port()
    for name, value in environment_defaults(settings).items():
        monkeypatch.setenv(name, value)
    for index in range(NUM_CLIPS):
        write_clip(tmp_path / "footage" / f"clip{index}", 3, index)
    dataset = str(tmp_path / "dataset")
    password = log_in(settings, monkeypatch)
    server = servers.start_prefect(settings, port)
    try:
        servers.wait_until_healthy(server, settings)
        environment = {
            **os.environ,
            "PYTHONPATH": python_path(ROOT),
            "PREFECT_API_URL": server.url,
            "PREFECT_CLIENT_MAX_RETRIES": "11",  # as prefect.yaml has it
        }
        command = [sys.executable, "-c", FLOW_RUN, str(tmp_path / "footage"), dataset]
        with subprocess.Popen(
            command, env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            assert process.stdout.readline() == "published\n"
            servers.stop(server, settings)
            process.stdin.write("\n" * 9)
            process.stdin.flush()
            while len(open_dataset(dataset).videos) < NUM_CLIPS:
                assert process.poll() is None
                time.sleep(0.2)
            server = servers.start_prefect(settings, port)
            assert process.wait(200) == 0
        states = servers.answer(f"{server.url}/flow_runs/filter", b"{}", credentials=password) or b""
        assert states.count(b'"state_type":"COMPLETED"') == 1
    finally:
        servers.stop(server, settings)


@pytest.mark.slow
@pytest.mark.timeout(1800)  # half a minute on a free machine
def test_a_training_goes_on_without_mlflow_which_has_all_of_it_in_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mlflow, "RETRY_FOR_SECONDS", servers.START_SECONDS)  # for a busy machine
    # 12 steps, a checkpoint every fourth
    dataset = write_dataset(tmp_path / "dataset")
    experiment = tiny_experiment()
    settings = local_settings(tmp_path / "home")
    port = free_port()
    unbroken = train(experiment, dataset, None, settings, training_id="unbroken")
    url = f"http://127.0.0.1:{port}"
    far = settings.model_copy(update={"mlflow_tracking_uri": url})

    log_in(settings, monkeypatch)
    server = servers.start_mlflow(settings, port)
    seen = dict[str, Any]()
    servers.wait_until_healthy(server, settings)

    def leave_and_return(progress: TrainingProgress) -> None:
        if progress.step == 2:
            servers.stop(server, settings)
            seen["left"] = time.monotonic()
        if progress.step == 10:
            seen["seconds"] = time.monotonic() - seen["left"]
            servers.start_mlflow(settings, port)

    try:
        result = train(experiment, dataset, None, far, training_id="away", on_progress=leave_and_return)
        assert seen["seconds"] < 30  # MLflow's own client would have tried for minutes
        assert result.unsent is None
        assert curves(far, str(result.run_id)) == curves(settings, str(unbroken.run_id))
        assert mlflow_client(far).get_run(result.run_id).info.status == "FINISHED"
    finally:
        servers.down(settings)
