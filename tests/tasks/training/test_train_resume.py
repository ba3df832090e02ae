"""Training on Ray Train: killed twice and still the same, and shared by two workers.

Truth is the same training unbroken in this process. Starting Ray Train takes ten seconds and more, so one training is
killed in every way: first its worker, then, once Ray has replaced that, its driver.
"""

from __future__ import annotations

import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
import ray

from tasks.base.errors import ConfigError, DatasetError
from tasks.base.settings import Settings
from tasks.registry.runs import mlflow_client
from tasks.storage.location import location
from tasks.training.driver.ray_train import worker_scaling
from tasks.training.driver.train import train
from tasks.training.state.checkpoint import list_checkpoint_steps
from tasks.training.state.run_folder import RunFolder, TrainingProgress
from tests.tasks.support.training_data import kill_experiment, local_settings, tiny_experiment, write_dataset
from tests.tasks.training.test_train import curves, weights

ROOT = Path(__file__).resolve().parents[3]


def wait_for(condition: Callable[[], bool], *, seconds: float = 600) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "nothing happened for too long"
        time.sleep(0.02)


def steps_done(run: RunFolder) -> int:
    steps = list_checkpoint_steps(run.checkpoints)
    return steps[-1] if steps else 0


def run_in(settings: Settings, training_id: str) -> RunFolder:
    return RunFolder(root=location(settings.runs_root) / training_id)


def kill_worker_and_driver(settings: Settings, dataset: str, run: RunFolder) -> tuple[int, int]:
    """Train on Ray from a process of its own; kill first the worker, then, once another goes on, that process.

    Returns the steps of the last checkpoints at these moments.
    """
    address = ray.get_runtime_context().gcs_address
    module = "tests.tasks.support.train_driver"
    command = [sys.executable, "-m", module, str(settings.home), dataset, run.root.name, address]
    driver = subprocess.Popen(command, cwd=ROOT, start_new_session=True)
    try:
        wait_for(lambda: driver.poll() is not None or steps_done(run) >= 10)
        first = worker_of(run)
        killed_at = steps_done(run)
        os.kill(first, signal.SIGKILL)
        wait_for(lambda: driver.poll() is not None or (worker_of(run) != first and steps_done(run) >= killed_at + 10))
    finally:
        driver.send_signal(signal.SIGKILL)
        driver.wait()
    assert driver.returncode == -signal.SIGKILL, "the driver ended by itself"
    second = worker_of(run)
    wait_for(lambda: not Path(f"/proc/{second}").exists())  # Ray ends the workers of a dead driver
    return killed_at, steps_done(run)


def worker_of(run: RunFolder) -> int:
    return run.read("progress")["worker_pid"]


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(900)
def test_killing_worker_and_driver_changes_nothing(ray_cluster: None, tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset")
    unbroken_settings = local_settings(tmp_path / "unbroken")
    unbroken = train(kill_experiment(), dataset, None, unbroken_settings, training_id="killed")

    settings = local_settings(tmp_path / "killed", workers=1)
    run = run_in(settings, "killed")
    worker_killed_at, driver_killed_at = kill_worker_and_driver(settings, dataset, run)
    assert 10 <= worker_killed_at < driver_killed_at < 150
    # The rest needs no Ray: a checkpoint does not know where it was made.
    result = train(kill_experiment(), dataset, None, local_settings(tmp_path / "killed"), training_id="killed")

    assert result.resumed_from_step == driver_killed_at
    assert result.metrics == unbroken.metrics
    assert weights(run) == weights(run_in(unbroken_settings, "killed"))
    found = curves(settings, result.run_id)
    assert found == curves(unbroken_settings, unbroken.run_id)
    assert [step for step, _ in found["train/loss"]] == list(range(2, 151, 2))
    client = mlflow_client(settings)
    experiment_id = client.get_experiment_by_name("gwm").experiment_id
    assert [info.info.status for info in client.search_runs([experiment_id])] == ["FINISHED"]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_two_workers_train_together_and_fail_together(ray_cluster: None, tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset")
    settings = local_settings(tmp_path / "home", workers=2)
    steps: list[int] = []

    def lose_the_dataset(progress: TrainingProgress) -> None:
        steps.append(progress.step)
        runs = mlflow_client(settings).search_runs(["1"])  # the workers upload in the background
        if runs and len(curves(settings, runs[0].info.run_id).get("train/loss", ())) >= 5:
            for file in (tmp_path / "dataset" / "frames").glob("*.parquet"):
                file.unlink()

    # An error of ours ends the training with its own name, not after five restarts.
    with pytest.raises(DatasetError, match="can not be read"):
        train(
            tiny_experiment(num_steps=10_000, cache_mb=0),
            dataset,
            None,
            settings,
            training_id="pair",
            on_progress=lose_the_dataset,
        )
    (run,) = mlflow_client(settings).search_runs(["1"])
    losses = curves(settings, run.info.run_id)["train/loss"]
    assert [step for step, _ in losses] == list(range(2, 2 * len(losses) + 1, 2))
    assert len(losses) >= 5
    assert all(math.isfinite(loss) for _, loss in losses)


def test_more_workers_than_ray_has_capacity_for_are_refused(tmp_path: Path) -> None:
    settings = local_settings(tmp_path, workers=3)
    with pytest.raises(ConfigError, match="3 training workers need 3 CPUs, Ray has 2: lower GWM_TRAIN_WORKERS to 2"):
        worker_scaling(settings, {"CPU": 2.0, "GPU": 4.0}, 8)
    on_gpus = settings.model_copy(update={"device": "auto"})
    scaling = worker_scaling(on_gpus, {"CPU": 2.0, "GPU": 4.0}, 8)
    assert (scaling.num_workers, scaling.use_gpu, scaling.resources_per_worker) == (3, True, {"GPU": 1.0})
    with pytest.raises(ConfigError, match="need 3 GPUs, Ray has 0"):
        worker_scaling(settings.model_copy(update={"device": "cuda"}), {"CPU": 8.0}, 8)
    assert not worker_scaling(on_gpus, {"CPU": 8.0}, 8).use_gpu
    on_a_cluster = settings.model_copy(update={"ray_address": "head:6379"})
    assert worker_scaling(on_a_cluster, {"CPU": 1.0}, 8).num_workers == (1, 3)
    with pytest.raises(ConfigError, match="Ray has 0"):
        worker_scaling(on_a_cluster, {}, 8)
