"""Pools on a cluster that has other jobs, broken GPUs, and nodes without the driver's files."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
import ray

from tasks.base.errors import ConfigError, WeightsError
from tasks.base.settings import Settings
from tasks.compute.cluster import resources
from tasks.compute.contention import Claim, choose_yielding, explain_wait, read_claims, read_nodes, with_precedence
from tasks.compute.pool import run_pool
from tasks.compute.shares import Needs, PoolResources, size_pool
from tasks.dataset.recipe import Recipe
from tasks.storage.retries import is_transient, keep_transience
from tests.tasks.compute.test_pool import TWO, Moody, wait_until

CLUSTER = Settings(ray_address="head:6379", device="auto", ingest_actors=None)


def test_background_work_yields_only_to_foreground_work_that_fits():
    ingest = Claim(job_id="1", purpose="the ingest", resources={"CPU": 1})
    others = [replace(ingest, is_background=True), replace(ingest, resources={"GPU": 1})]
    assert with_precedence([ingest, *others], [{"CPU": 8}]) == [ingest]


def claims(*resources, node="a"):
    return [Claim(job_id="1", purpose="", resources=each, node_id=node) for each in resources]


CPU, GPU, QUARTER = {"CPU": 1}, {"GPU": 1}, {"CPU": 1, "GPU": 0.25}


@pytest.mark.parametrize(
    ("pending", "others", "own", "yielding"),
    [
        (claims(CPU), [], claims(CPU, CPU, CPU) + claims(CPU, CPU, node="b"), []),  # it is only starting
        (claims(CPU, CPU), [], claims(CPU, CPU, CPU) + claims(CPU, CPU, node="b"), [0]),
        (claims({"CPU": 2}), [], claims(CPU, CPU, node="b") + claims(CPU, CPU, CPU, CPU), [0, 1]),
        (claims(GPU), [], claims(CPU, QUARTER, CPU, QUARTER), [1]),
        (claims(GPU), claims(GPU, GPU), claims(CPU, CPU), []),  # its own resources would not help
    ],
)
def test_background_work_yields_only_what_another_job_lacks(pending, others, own, yielding):
    assert choose_yielding(pending, {"a": {"CPU": 4, "GPU": 2}, "b": {"CPU": 2}}, others, own) == yielding


def test_a_job_that_fits_beside_background_work_stops_none_of_it(ray_cluster, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("tasks.compute.scheduler.POLL_SECONDS", 0.05)
    ingest = PoolResources(num_actors=1, num_cpus=0.25, num_gpus=0, purpose="ingest")
    masks = replace(ingest, purpose="masks", is_background=True)
    results = []
    with ThreadPoolExecutor() as threads:
        first = threads.submit(
            run_pool, Moody, (str(tmp_path),), [1, "slow"], resources=masks, on_result=results.append
        )
        wait_until(lambda: bool(results))
        (granted,) = (claim for claim in read_claims(pending=False) if claim.purpose == "masks")
        run_pool(Moody, (str(tmp_path),), [3], resources=ingest, on_result=results.append)
        (tmp_path / "go on").touch()
        first.result()
    assert granted.node_id in read_nodes()
    assert "yields" not in caplog.text


def test_a_gpu_group_without_nodes_counts_if_gpus_are_required(ray_cluster):
    def device_of(**given):
        return resources(Needs(memory=1e9, gpu=1), 9, CLUSTER.model_copy(update=given)).device

    assert (device_of(ray_adds_gpus=True), device_of(ray_adds_gpus=True, device="cuda")) == ("cpu", "cuda")
    with pytest.raises(ConfigError, match="Ray sees no GPU"):
        device_of(device="cuda")


def test_a_waiting_job_names_the_holders():
    training = Claim(job_id="2", purpose="training", resources={"GPU": 1})
    ingest = Claim(job_id="1", purpose="the ingest", resources={"GPU": 0.5})
    assert explain_wait("training", "2", [training], [ingest] * 2) == (
        "training waits for a worker with 1 GPU: the cluster is in use by the ingest (2 workers of Ray job 1)"
    )
    assert explain_wait("training", "2", [training], [ingest, training]) is None


def test_an_ingest_decodes_on_all_cpus_and_only_dense_flow_asks_for_more_gpus():
    from tasks.ingest.worker import needs_of

    nodes = [{"CPU": 8, "GPU": 1}] * 8 + [{"CPU": 64}] * 4
    dense = Recipe(schema_version=2, flow_estimator="raft-small")
    share = size_pool(needs_of([dense.model_copy(update={"flow_stride": 8})]), nodes, 6000, CLUSTER)
    assert (share.num_actors, share.num_cpus, share.grows_on_cpus) == (320, 1, True)
    assert not size_pool(needs_of([dense]), nodes, 6000, CLUSTER).grows_on_cpus


def test_a_transient_error_stays_so_in_another_process():
    with pytest.raises(WeightsError) as raised, keep_transience():
        raise WeightsError("can not download") from ConnectionResetError()
    assert is_transient(pickle.loads(pickle.dumps(raised.value)))


class FirstIsBroken:
    def __init__(self, folder, message):
        self._message = message
        try:
            Path(folder, "broken").touch(exist_ok=False)
        except FileExistsError:
            self._message = None

    def run(self, item):
        if self._message or item == 7:
            raise RuntimeError(self._message or "a bug")
        time.sleep(0.02)


@pytest.mark.parametrize("message", ["CUDA error: launch failure", pytest.param("other", marks=pytest.mark.minutes)])
def test_a_broken_actor_costs_no_item(ray_cluster, tmp_path, message):
    results = []
    run_pool(FirstIsBroken, (str(tmp_path), message), range(30), resources=TWO, on_result=results.append)
    assert sorted(each.item for each in results) == list(range(30))
    assert [(each.item, str(each.error)) for each in results if each.error] == [(7, "a bug")]


@pytest.mark.minutes
def test_background_work_gives_up_a_busy_actor_and_finishes_afterwards(ray_cluster, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("tasks.compute.contention.EXPLAIN_AFTER_SECONDS", 1.0)
    everything = PoolResources(num_actors=1, num_cpus=ray.cluster_resources()["CPU"], num_gpus=0, purpose="ingest")
    masks = replace(everything, purpose="masks", is_background=True, num_waiting=2)
    results = []
    with ThreadPoolExecutor() as threads:
        first = threads.submit(
            run_pool, Moody, (str(tmp_path),), [1, "slow", 2], resources=masks, on_result=results.append
        )
        wait_until(lambda: bool(results))
        run_pool(Moody, (str(tmp_path),), [3], resources=everything, on_result=results.append)
        (tmp_path / "go on").touch()
        first.result()
    assert [each.value for each in results] == [1, 9, 0, 4]
    assert "the cluster is in use by masks (1 worker" in caplog.text
    assert "masks yields to ingest" in caplog.text


FETCH = """
import pathlib, ray
from tasks.compute.cluster import ray_session
from tasks.base.settings import Settings
from tasks.weights.fetch import fetch_weights
cache = pathlib.Path("of_the_worker").absolute()
with ray_session(Settings()):
    print(ray.get(ray.remote(lambda: fetch_weights("mine", cache=cache).path).remote()))
"""


@pytest.mark.minutes
def test_a_worker_gets_weights_from_the_driver(ray_cluster, tmp_path):
    (tmp_path / "imported").mkdir()
    (tmp_path / "imported/mine.safetensors").write_bytes(b"weights")
    address = ray.get_runtime_context().gcs_address
    environment = os.environ | {"GWM_RAY_ADDRESS": address, "GWM_WEIGHTS_DIR": str(tmp_path)}
    done = subprocess.run([sys.executable, "-c", FETCH], env=environment, cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout.startswith(f"{tmp_path}/of_the_worker/"), done.stderr
    assert Path(done.stdout.strip()).read_bytes() == b"weights"
