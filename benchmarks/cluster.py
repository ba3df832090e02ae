"""The README's deployments on a cluster, started with the commands and variables of the Kubernetes manifests.

    python -m benchmarks cluster [--small] [--folder LOGS]

Three Ray nodes, the head, Prefect's server and worker, MLflow, PostgreSQL and an S3 server each have their own network
namespace and folders, and no internet. Only the Prefect worker has pretrained weights. It needs root on Linux, and the
kustomize and PostgreSQL that ``make test-slow`` installs.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks import MissingInput
from benchmarks.footage import require
from benchmarks.watch_footage import DATA
from tasks.synthetic.footage import render_footage
from tasks.weights.catalogue import DINOV2_WEIGHTS
from tasks.weights.fetch import fetch_weights
from tests import postgres
from tests.containers import Containers, Started, can_isolate
from tests.kubernetes import BUCKET, HEAD, KUSTOMIZE, NO_KUSTOMIZE, SECRETS, pods
from tests.test_infra import AS_GWM, HERE, INFRA, MAKE_BUCKET, build_image

NODES = ("node-1", "node-2", "node-3")
HOSTS = ("postgres", "prefect", "mlflow", HEAD, *NODES, "worker")
RAFT = "/data/raft-small.pth"

_UPLOAD = "import s3fs, sys; s3fs.S3FileSystem().put(sys.argv[1], sys.argv[2], recursive=True)"
_WAIT_FOR_FILE = """
import s3fs, sys, time
while not s3fs.S3FileSystem(use_listings_cache=False).glob(sys.argv[1]):
    time.sleep(0.5)
"""
_WAIT_FOR_WORKER = """
import time
from tasks.compute.cluster import ray_session
from tasks.compute.contention import TRAINING, read_claims
from tasks.base.settings import Settings
with ray_session(Settings()):
    print("watching", flush=True)
    while all(claim.is_background for claim in read_claims(pending=False)):
        time.sleep(1)
    began_at = time.time()
    while not (workers := [claim for claim in read_claims(pending=False) if claim.purpose == TRAINING]):
        time.sleep(1)
    print("observed", began_at, len({claim.node_id for claim in workers}))
"""
_STATE = """
import json, os
from tasks.dataset.catalog import open_dataset
from tasks.dataset.masks import read_masks
found = open_dataset(os.environ["GWM_DATASET"])
print(json.dumps({
    "videos": len(found.videos),
    "clips": len(found.clips),
    "shards": sum(file.name.endswith(".parquet") for file in found.frames.list()),
    "mask_times": [masks.written_ms / 1000 for masks in read_masks(found.uri)],
}))
"""


class Cluster:
    """The running pods. Commands run in the Prefect worker's pod, as with ``kubectl exec``."""

    def __init__(self, containers: Containers) -> None:
        self.containers = containers
        self._pods = pods() | dict.fromkeys(NODES, pods()["cpu"])
        self._pods["worker"].variables["GWM_RAY_ADDS_GPUS"] = "false"  # as the guide says for a cluster without GPUs
        self._user: dict[str, Any] = {**AS_GWM, **self._pods["worker"].variables, "COLUMNS": "200"}
        store = [sys.executable, "-W", "ignore", f"{INFRA}/object_store.py", "--folder=/store", "--host=0.0.0.0"]
        s3 = containers.start("s3", store, **SECRETS["gwm-s3"])
        started = {host: self.start_pod(host) for host in ("postgres", "prefect", "mlflow", HEAD)}
        containers.wait_until("s3", ["python", "-c", MAKE_BUCKET], s3, **SECRETS["gwm-s3"])
        for host in ("prefect", "mlflow"):  # the kubelet asks by IP address
            probe = self._pods[host].container["readinessProbe"]["httpGet"]
            request = f"wget -qO- http://$(hostname -i):{probe['port']}{probe['path']}"
            containers.wait_until(host, ["sh", "-c", request], started[host])
        started |= {host: self.start_pod(host) for host in (*NODES, "worker")}
        self.worker = started["worker"]
        self.wait_for_line(self.worker, "started!")
        self.run(*self._pods["worker"].container["livenessProbe"]["exec"]["command"])
        self.run("python", "-m", "tasks.compute.start_node", "--wait-for", str(len(NODES) + 2))

    def start_pod(self, host: str) -> Started:
        """Start a pod with processes of its own; a Ray driver that saw those of the head would take its address."""
        pod = self._pods[host]
        command = postgres.entrypoint("/data/postgres") if host == "postgres" else pod.command
        return self.containers.start(host, command, restarts=True, **AS_GWM, **pod.variables)

    def kill(self, host: str) -> None:
        self.containers.run("s3", ["sh", "-c", f"kill -KILL $(ip netns pids {host}); true"])

    def run(self, *command: str) -> str:
        return self.containers.run("worker", command, **self._user)

    def upload(self, folder: Path) -> int:
        command = ["python", "-c", _UPLOAD, f"{folder}/", f"{BUCKET}/footage/{folder.name}/"]
        self.containers.run("s3", command, **SECRETS["gwm-s3"])
        return len(list(folder.iterdir()))

    def deploy(self, flow: str, **parameters: object) -> Started:
        given = [f"--param={name}={json.dumps(value)}" for name, value in parameters.items()]
        return self.start("prefect", "deployment", "run", f"{flow}/{flow}", "--watch", *given)

    def start(self, *command: str) -> Started:
        return self.containers.start("worker", command, **self._user)

    def wait_for_file(self, table: str) -> None:
        self.run("timeout", "600", "python", "-c", _WAIT_FOR_FILE, f"{BUCKET}/dataset/{table}/*.parquet")

    def wait_for_line(self, started: Started, text: str) -> None:
        while text not in started.log.read_text():
            assert started.process.poll() is None, started.log.read_text()
            time.sleep(0.5)

    def state(self) -> dict[str, Any]:
        return json.loads(self.run("python", "-c", _STATE).splitlines()[-1])


def finish(started: Started) -> None:
    assert started.process.wait() == 0, started.log.read_text()


def make_footage(folder: Path, seeds: range) -> Path:
    """Render six clips per seed."""
    folder.mkdir()
    for seed in seeds:
        for clip in render_footage(
            folder.parent / f"seed-{seed}", num_clips=6, num_frames=20, size=(72, 128), seed=seed
        ):
            clip.video.rename(folder / f"{clip.name}-{seed}.mp4")
    return folder


def run(folder: Path, *, is_small: bool) -> dict[str, float]:
    """Return what was observed. The small version has less footage and DIS flow, and trains the preset ``debug``."""
    first = make_footage(folder / "2026-01-01", range(3 if is_small else 4))
    second = make_footage(folder / "2026-01-02", range(4, 6))
    with Containers(folder / "logs", ("s3", *HOSTS), HERE) as containers:
        build_image(containers)
        weights = None
        home = containers.run("worker", ["sh", "-c", "echo ~gwm"]).strip()
        containers.separate_folders(HOSTS, ("/data", home, tempfile.gettempdir()))
        dinov2 = fetch_weights(DINOV2_WEIGHTS).path
        containers.run("worker", ["mkdir", "--parents", "/data/home/weights"], **AS_GWM)
        containers.run("worker", ["install", str(dinov2), "/data/home/weights/dinov2-small.safetensors"])
        if not is_small:
            weights = RAFT
            containers.run("worker", ["install", str(require(DATA / "optical_flow/raft-small.pth")), RAFT])
        training = {"experiment": "debug"} if is_small else {"overrides": ["teacher.max_frames=120"]}
        return _scenario(Cluster(containers), first, second, weights, training)


def _scenario(cluster: Cluster, first: Path, second: Path, weights: str | None, training: dict) -> dict[str, float]:
    num_uploaded = cluster.upload(first)
    ingest = cluster.deploy("ingest-footage", recipe={"keep_recipe": True, "excerpts": True, "weights": weights})
    cluster.wait_for_file("frames")
    cluster.kill(NODES[0])
    finish(ingest)
    assert f"ingested {num_uploaded}, rejected 0" in " ".join(cluster.worker.log.read_text().split())
    ingested = cluster.state()

    cluster.wait_for_file("masks")  # the ingest has triggered segment-dataset
    watcher = cluster.start("timeout", "600", "python", "-c", _WAIT_FOR_WORKER)
    cluster.wait_for_line(watcher, "watching")
    asked_at = time.time()
    train = cluster.deploy("train-gwm", workers=2, **training)
    finish(watcher)
    began_at, num_nodes = map(float, watcher.log.read_text().partition("observed")[2].split()[:2])
    finish(train)

    cluster.wait_for_line(cluster.worker, "Masks of s3://")
    segmented = cluster.state()
    assert len(segmented["mask_times"]) == segmented["clips"]
    cluster.upload(second)
    finish(cluster.deploy("retrain-on-new-footage", weights=weights, **training))
    return {
        "videos uploaded": num_uploaded,
        "videos in the dataset": ingested["videos"],
        "shards in the bucket": ingested["shards"],
        "seconds from train-gwm to its first worker": round(began_at - asked_at),
        "nodes that trained": round(num_nodes),
        "clips without masks when the training began": sum(at > began_at for at in segmented["mask_times"]),
        "videos after the second upload": cluster.state()["videos"],
        "decisions": len(cluster.run("gwm", "decisions", "gwm").splitlines()) - 1,
    }


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks cluster")
    parser.add_argument("--small", action="store_true", help="less footage, DIS flow and the preset debug")
    parser.add_argument("--folder", type=Path, help="an empty folder that keeps the logs")
    given = parser.parse_args(options)
    if not (KUSTOMIZE and can_isolate()):
        raise MissingInput("needs root on Linux, and iproute2" if KUSTOMIZE else NO_KUSTOMIZE)
    with tempfile.TemporaryDirectory() as folder:
        for name, value in run(given.folder or Path(folder), is_small=given.small).items():
            print(f"{name}: {value}")
