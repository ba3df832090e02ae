"""S3, Prefect and MLflow are killed together, while footage is ingested and again while a model is trained on it."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from pipelines.runtime import servers
from pipelines.runtime.environment import EXPERIMENTS, environment_defaults, load_settings
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.registry.runs import mlflow_client
from tasks.storage.location import location
from tasks.training.driver.train import train
from tests.architecture import ROOT
from tests.pipelines.test_servers import free_port, log_in
from tests.s3_server import S3Server
from tests.startup import python_path
from tests.tasks.support.small_footage import write_clip
from tests.tasks.support.training_data import local_settings
from tests.tasks.training.test_train import curves

NUM_CLIPS = 3
AWAY_SECONDS = 3.0
OVERRIDES = ["data.gaps=[1,-1]", "optimisation.num_steps=12"]
WORK = """
import sys
from pipelines import training_steps as steps, ingest, train
from tasks.ingest.publisher import Publisher

def say(word):
    print(word, flush=True)
    sys.stdin.readline()

def take(publisher, result, take=Publisher.take):
    take(publisher, result)
    if len(publisher.outcomes) == 1:
        say("ingested one")

class Progress(steps.Progress):
    def __call__(self, done, total, note=""):
        super().__call__(done, total, note)
        if (done, total) == (5, 12):  # the comparison with the baseline reports its progress too
            say("trained five steps")

Publisher.take, steps.Progress = take, Progress
footage, dataset, *overrides = sys.argv[1:]
ingest.ingest_footage([footage], dataset)
train.train_gwm(dataset, "debug", overrides=overrides, training_id="away", register_as="away")
"""


def start(settings: Settings, ports: tuple[int, int]) -> tuple[servers.Server, servers.Server]:
    """Start Prefect and MLflow; the same ports find what they knew before."""
    mlflow = servers.start_mlflow(settings, ports[1])
    prefect = servers.start_prefect(settings, ports[0])
    for server in (mlflow, prefect):
        servers.wait_until_healthy(server, settings)
    return prefect, mlflow


def variables(prefect: servers.Server, mlflow: servers.Server, place: str) -> dict[str, str]:
    """Return the environment of a process that works on these servers."""
    return {
        **os.environ,
        "PYTHONPATH": python_path(ROOT),
        "PREFECT_API_URL": prefect.url,
        "GWM_MLFLOW_TRACKING_URI": mlflow.url,
        "GWM_RUNS_URI": f"{place}/runs",
        "GWM_TRAIN_THREADS": "1",
        "GWM_DEVICE": "cpu",
    }


def upload_footage(folder: Path, place: str) -> None:
    """Write clips as folders of frames into S3."""
    for index in range(NUM_CLIPS):
        write_clip(folder / f"clip{index}", 5, index)
        for file in (folder / f"clip{index}").iterdir():
            (location(place) / f"clip{index}/{file.name}").upload(file)


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(1800)  # a minute and a half on a free machine
def test_footage_and_training_are_whole_after_everything_was_away(
    s3_store: S3Server, s3_root: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load_settings()
    dataset = f"{s3_root}/dataset"
    ports = (free_port(), free_port())
    for name, value in environment_defaults(settings).items():
        monkeypatch.setenv(name, value)
    log_in(settings, monkeypatch)
    upload_footage(tmp_path / "footage", f"{s3_root}/raw")

    def leave_and_return(go_on: Callable[[], None]) -> None:
        s3_store.kill()
        assert len(servers.down(settings)) == 2
        go_on()
        time.sleep(AWAY_SECONDS)
        s3_store.start()
        start(settings, ports)

    prefect, mlflow = start(settings, ports)
    try:
        with subprocess.Popen(
            [sys.executable, "-c", WORK, f"{s3_root}/raw", dataset, *OVERRIDES],
            env=variables(prefect, mlflow, s3_root),
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            for word in ("ingested one", "trained five steps"):
                assert process.stdout.readline() == f"{word}\n"
                leave_and_return(lambda: print(file=process.stdin, flush=True))
            assert process.wait() == 0
        snapshot = open_dataset(dataset)
        assert sorted((video.clip, video.num_frames) for video in snapshot.videos) == [
            (f"clip{index}", 5) for index in range(NUM_CLIPS)
        ]
        far = settings.model_copy(update={"mlflow_tracking_uri": mlflow.url})
        (run,) = mlflow_client(far).search_runs(["1"], "tags.`gwm.training_id` = 'away'")
        assert run.info.status == "FINISHED"
        here = local_settings(tmp_path / "unbroken")
        unbroken = train(load_experiment("debug", EXPERIMENTS, OVERRIDES), dataset, snapshot.version, here)
        found = curves(far, run.info.run_id)  # the flow has also run the gate
        trained = {name: curve for name, curve in found.items() if not name.startswith(("gate/", "camera/"))}
        assert trained == curves(here, str(unbroken.run_id))
    finally:
        servers.down(settings)
