"""A pool uses all nodes of a cluster, few as its items may be."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from ray.cluster_utils import Cluster

from tests.architecture import ROOT

DRIVER = """
import sys, time
from pathlib import Path
import ray
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import run_pool
from tasks.compute.shares import Needs
from tasks.base.settings import Settings

class Meeting:
    "Ends its item once two have begun."
    def run(self, item):
        Path(item).touch()
        while len(list(Path(item).parent.iterdir())) < 2:
            time.sleep(0.1)
        return ray.get_runtime_context().get_node_id()

items = [f"{sys.argv[1]}/{number}" for number in range(2)]
with ray_session(Settings()):
    share = resources(Needs(memory=1e8), len(items), Settings())
    run_pool(Meeting, (), items, resources=share, on_result=lambda result: print(result.value))
"""


@pytest.mark.minutes
def test_two_items_are_worked_on_by_two_nodes(tmp_path: Path) -> None:
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False})
    try:
        nodes = [cluster.add_node(num_cpus=16) for _ in range(2)]
        cluster.wait_for_nodes()
        environment = {**os.environ, "GWM_RAY_ADDRESS": cluster.address}
        command = [sys.executable, "-c", DRIVER, str(tmp_path)]
        done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True)
    finally:
        cluster.shutdown()
    assert {*done.stdout.split()} == {node.node_id for node in nodes}, done.stderr


MIXED = """
import os, sys, time
from pathlib import Path
import ray
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import run_pool
from tasks.compute.shares import Needs
from tasks.base.settings import Settings

class Meeting:
    "Ends its item once four have begun."
    def run(self, item):
        Path(item).touch()
        while len(list(Path(item).parent.iterdir())) < 4:
            time.sleep(0.1)
        return f"{ray.get_runtime_context().get_node_id()}:{os.environ['CUDA_VISIBLE_DEVICES']}"

items = [f"{sys.argv[1]}/{number}" for number in range(4)]
with ray_session(Settings()):
    share = resources(Needs(memory=1e8, gpu=0.5), len(items), Settings())
    assert share.num_actors == 4
    run_pool(Meeting, (), items, resources=share, on_result=lambda result: print(result.value))
"""


@pytest.mark.minutes(cpu=2)
@pytest.mark.timeout(600)
def test_all_cpus_work_beside_a_gpu_and_the_driver_learns_that_it_is_unusable(tmp_path: Path) -> None:
    """The GPU exists only as a resource of Ray."""
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False})
    try:
        with_gpu = cluster.add_node(num_cpus=3, num_gpus=1).node_id
        without = cluster.add_node(num_cpus=1).node_id
        cluster.wait_for_nodes()
        environment = {**os.environ, "GWM_RAY_ADDRESS": cluster.address, "GWM_DEVICE": "auto"}
        command = [sys.executable, "-c", MIXED, str(tmp_path)]
        done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True)
    finally:
        cluster.shutdown()
    expected = [f"{with_gpu}:0", f"{with_gpu}:0", f"{with_gpu}:", f"{without}:"]
    assert sorted(done.stdout.split()) == sorted(expected), done.stderr
    assert done.stderr.count("but torch sees none") == (not torch.cuda.is_available())


TAKING_TURNS = """
import os, time
from concurrent.futures import ThreadPoolExecutor
from ray.util import placement_group
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import run_pool
from tasks.compute.shares import Needs
from tasks.base.settings import Settings
from tasks.training.driver.nodes import gather_gpus

class Seeing:
    def run(self, item):
        time.sleep(0.1)
        return os.environ["CUDA_VISIBLE_DEVICES"]

def ingest(items, seen, gpu):
    share = resources(Needs(memory=1e8, gpu=gpu), 1, Settings())
    run_pool(Seeing, (), items, resources=share, on_result=lambda result: seen.append(result.value))

with ray_session(Settings()), ThreadPoolExecutor() as threads:
    seen = []
    running = threads.submit(ingest, iter(lambda: seen[-1:] == [""], True), seen, 0.5)
    while not (seen or running.done()):
        time.sleep(0.1)
    gather_gpus(1, 300)
    training = placement_group([{"GPU": 1}])
    assert training.wait(300)
    running.result()
    print(seen[0], seen[-1] or "none")
    ingest([0], seen := [], 1)
    print(seen[0] or "none")
"""


@pytest.mark.minutes
@pytest.mark.timeout(600)
def test_a_pool_leaves_its_gpu_to_a_training_and_the_next_one_does_not_wait_for_it() -> None:
    """The GPU exists only as a resource of Ray."""
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False})
    try:
        cluster.add_node(num_cpus=2, num_gpus=1)
        cluster.wait_for_nodes()
        environment = {**os.environ, "GWM_RAY_ADDRESS": cluster.address, "GWM_DEVICE": "auto"}
        command = [sys.executable, "-c", TAKING_TURNS]
        done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True)
    finally:
        cluster.shutdown()
    assert done.stdout.split() == ["0", "none", "none"], done.stderr
