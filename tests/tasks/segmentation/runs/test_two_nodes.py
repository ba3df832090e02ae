"""Clips are segmented on all nodes of an idle cluster."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from ray.cluster_utils import Cluster

from tests.architecture import ROOT
from tests.tasks.segmentation.runs.test_segment import write_video

DRIVER = """
import sys
from ray._private.state import actors
from tasks.compute.cluster import ray_session
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.runs.segment import segment
from tasks.base.settings import Settings

footage, out = sys.argv[1:]
spec, places = PredictorSpec.choose(quick=True), set()

def watch(now):
    workers = [actor for actor in actors().values() if actor["ActorClassName"] == "_Host"]
    places.update(actor["Address"]["NodeID"] for actor in workers if actor["State"] == "ALIVE")

with ray_session(Settings()):
    segment([footage], spec.load(), out, on_progress=watch, settings=Settings())
print(*places)
"""


@pytest.mark.minutes(cpu=2)
def test_both_nodes_segment(tmp_path: Path) -> None:
    for number in range(8):
        write_video(tmp_path / f"footage/clip{number}.mp4", 6)
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False})
    try:
        nodes = [cluster.add_node(num_cpus=1) for _ in range(2)]
        cluster.wait_for_nodes()
        environment = {**os.environ, "GWM_RAY_ADDRESS": cluster.address}
        command = [sys.executable, "-c", DRIVER, str(tmp_path / "footage"), str(tmp_path / "out")]
        done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True)
    finally:
        cluster.shutdown()
    assert {*done.stdout.split()} == {node.node_id for node in nodes}, done.stderr
    assert len(list((tmp_path / "out").glob("*/result.json"))) == 8
