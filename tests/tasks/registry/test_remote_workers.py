"""Registered models reach Ray workers that can not read the driver's home folder."""

from __future__ import annotations

import os
import pickle
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import cv2
import psutil
import pytest
import torch
from ray.cluster_utils import Cluster

import gwm
from tasks.base.settings import Settings
from tasks.compute.start_node import wait_for_nodes
from tasks.prediction.spec import PredictorSpec
from tasks.registry.pyfunc import log_model
from tasks.registry.registry import register_model
from tasks.registry.runs import find_or_create_run
from tasks.storage.location import location
from tests.architecture import ROOT
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import write_dataset

PRIVATE_MOUNTS = ["unshare", "--user", "--map-root-user", "--mount"]


def test_a_description_carries_its_model_to_a_worker(tmp_path: Path) -> None:
    spec = PredictorSpec(folder=saved_model(tmp_path / "model"))
    expected = spec.load().model.weights_sha256
    sent = pickle.dumps(spec.for_workers())
    shutil.rmtree(tmp_path / "model")
    assert pickle.loads(sent).load().model.weights_sha256 == expected


@pytest.fixture
def cluster_address(tmp_path: Path) -> Iterator[str]:
    """A cluster whose only CPUs are on a node that has its own home and sees the driver's as an empty folder.

    That node also has a GPU, which exists only as a resource of Ray.
    """
    if subprocess.run([*PRIVATE_MOUNTS, "true"], check=False).returncode:
        pytest.skip("needs user namespaces to hide a folder from one node")
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False})
    ray_start = [sys.executable, "-m", "tasks.compute.start_node", "--block", "--num-cpus=1", "--num-gpus=1"]
    hide = ["sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"', os.environ["GWM_HOME"]]
    environment = {**os.environ, "GWM_HOME": str(tmp_path / "worker_home")}
    with psutil.Popen(
        [*PRIVATE_MOUNTS, *hide, *ray_start, f"--address={cluster.address}"], env=environment, cwd=ROOT
    ) as node:
        try:
            wait_for_nodes(cluster.address, 2)
            yield cluster.address
        finally:
            for process in (*node.children(recursive=True), node):
                process.kill()
            cluster.shutdown()


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(1800)
def test_commands_use_a_registered_model_on_a_node_with_its_own_home(cluster_address: str, tmp_path: Path) -> None:
    run = find_or_create_run(Settings(), "tiny", tags={}, params={})
    log_model(run, location(saved_model(Settings().home_path / "trained")))
    model = register_model(Settings(), name="tiny", run_id=run.run_id).reference
    davis = write_davis(tmp_path / "davis", {"bear": square_clip(4), "dog": square_clip(5)})
    objects = shutil.copytree(davis / "Annotations", davis / "Annotations_unsupervised")
    for file in objects.rglob("*.png"):
        cv2.imwrite(str(file), cv2.imread(str(file), cv2.IMREAD_GRAYSCALE) // 255)
    dataset = write_dataset(tmp_path / "dataset")
    environment = {name: value for name, value in os.environ.items() if name != "GWM_INGEST_ACTORS"}
    environment |= {"GWM_RAY_ADDRESS": cluster_address, "GWM_RUNS_URI": str(tmp_path / "runs")}
    for command in (
        f"segment {davis}/JPEGImages/480p/bear {davis}/JPEGImages/480p/dog --out {tmp_path}/out",
        f"segment-dataset --dataset {dataset}",
        f"evaluate --benchmark davis16 --root {davis}",
        f"evaluate --benchmark davis17 --root {davis}",
    ):
        arguments = [sys.executable, "-m", "gwm", *command.split(), "--model", model]
        done = subprocess.run(arguments, env=environment, cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}: {done.stderr}"
    assert len(list((tmp_path / "out").glob("*/masks/*.png"))) == 9
    assert [frame["has_objects"] for frame in gwm.load_dataset(dataset)] == [True] * 21


UNSHARED = """
import sys
from unittest.mock import patch
from tasks.compute.cluster import ray_session
from tasks.compute.start_node import wait_for_nodes
from tasks.base.errors import ConfigError
from tasks.ingest.recipes import make_recipe
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.base.settings import Settings
from tasks.training.driver.train import train
from tests.tasks.support.training_data import kill_experiment

dataset, footage, shared = sys.argv[1:]
settings, experiment = Settings(), kill_experiment()

def refused(work):
    try:
        work()
    except ConfigError as error:
        print(error)

with ray_session(settings):
    hidden = str(settings.home_path)  # the worker has an empty folder of that name
    refused(lambda: run_ingest(prepare_ingest([footage], hidden, make_recipe()), hidden, settings))
    on_cpu = settings.model_copy(update={"device": "cpu"})
    refused(lambda: train(experiment, dataset, None, on_cpu))
    with patch("tasks.training.driver.ray_train.check_paths"):  # as for a node that joins later
        refused(lambda: train(experiment, dataset, None, on_cpu))
    print(train(experiment, dataset, None, settings.model_copy(update={"runs_uri": shared})).unsent)
"""


@pytest.mark.minutes(cpu=2)
@pytest.mark.timeout(1800)
def test_folders_that_a_node_lacks_are_named_before_any_work(cluster_address: str, tmp_path: Path) -> None:
    davis = write_davis(tmp_path / "davis", {"bear": square_clip(4)})
    places = [write_dataset(tmp_path / "dataset"), f"{davis}/JPEGImages/480p/bear", str(tmp_path / "runs")]
    environment = {name: value for name, value in os.environ.items() if name != "GWM_INGEST_ACTORS"}
    environment |= {"GWM_RAY_ADDRESS": cluster_address, "GWM_TRAIN_WORKERS": "1"}
    command = [sys.executable, "-c", UNSHARED, *places]
    done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    ingest, before_start, in_worker, unsent = done.stdout.splitlines()
    assert f"does not see the dataset {Settings().home_path}:" in ingest
    assert "does not see the run folder (GWM_RUNS_URI)" in before_start
    assert (in_worker, unsent) == (before_start, "None")
    assert "not every node sees the MLflow store" in done.stderr
    assert ("training does not use that node's GPUs" in done.stderr) == (not torch.cuda.is_available())
