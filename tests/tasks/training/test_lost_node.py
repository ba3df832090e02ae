"""A training goes on when one of the cluster's nodes is gone, and ends as one that lost nothing."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from ray.cluster_utils import Cluster

from tasks.registry.runs import mlflow_client
from tasks.training.driver.train import train
from tests.architecture import ROOT
from tests.tasks.support.training_data import kill_experiment, local_settings, write_dataset
from tests.tasks.training.test_train import curves
from tests.tasks.training.test_train_resume import run_in, steps_done, wait_for


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(900)
def test_a_training_outlives_a_node(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset")
    alone = local_settings(tmp_path / "alone")
    unbroken = train(kill_experiment(), dataset, None, alone, training_id="lost")

    settings = local_settings(tmp_path / "home", workers=2)
    run = run_in(settings, "lost")
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 1, "include_dashboard": False})
    try:
        second = cluster.add_node(num_cpus=1)
        cluster.wait_for_nodes()
        module = "tests.tasks.support.train_driver"
        command = [sys.executable, "-m", module, str(settings.home), dataset, "lost", cluster.address, "2"]
        with subprocess.Popen(command, cwd=ROOT) as driver:
            wait_for(lambda: driver.poll() is not None or steps_done(run) >= 10)
            assert driver.poll() is None, "the training ended before a node was lost"
            cluster.remove_node(second, allow_graceful=False)
            driver.wait()
    finally:
        cluster.shutdown()
    assert driver.returncode == 0
    (found,) = mlflow_client(settings).search_runs(["1"])
    assert found.info.status == "FINISHED"
    losses, expected = (
        dict(curves(at, identifier)["train/loss"])
        for at, identifier in ((settings, found.info.run_id), (alone, unbroken.run_id))
    )
    assert losses == pytest.approx(expected, rel=0.2)  # sums over two workers are rounded otherwise, and that grows
