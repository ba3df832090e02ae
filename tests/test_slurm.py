"""infra/slurm.sh, run against stand-ins for Slurm's commands."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tasks.synthetic.footage import render_footage
from tests.architecture import ROOT
from tests.containers import Containers
from tests.tasks.support.training_data import write_dataset
from tests.test_infra import HERE, INFRA, needs_namespaces

SRUN = """#!/bin/bash
[[ " $* " == *" --cpus-per-task=8 "* ]] || exit 1
while [[ $1 == --* ]]; do shift; done
exec ip netns exec second unshare --uts sh -c 'hostname second && exec "$@"' sh "$@"
"""
SCONTROL = """#!/bin/bash
if [[ $1 == show ]]; then printf 'first\\nsecond\\n'; else echo "$@" > /scontrol.log; fi
"""


def test_slurm_script_has_no_complaints() -> None:
    subprocess.run([Path(sys.executable).with_name("shellcheck"), INFRA / "slurm.sh"], check=True)


def run_with_stubs(folder: Path, **variables: str) -> list[str]:
    """Run the script on two nodes. Return the options of each start of a node, and lastly the number of workers."""
    programs = {
        "python": """[[ $2 == tasks.compute.start_node ]] || exit 1
[[ $3 == --wait-for ]] || { echo "${@:3}" >> log; exit; }
until (($(wc -l < log) == $4)); do sleep 0.05; done""",
        "ray": "exit 1",  # its head would query cloud metadata addresses
        "srun": 'while [[ $1 == --* ]]; do shift; done; sleep 0.1; "$@"',
        "scontrol": "echo first",
        "gwm": 'echo "$GWM_TRAIN_WORKERS" >> log',
    }
    for name, script in programs.items():
        (folder / name).write_text(f"#!/bin/bash\n{script}\n")
        (folder / name).chmod(0o755)
    job = {"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": "2", "SLURM_JOB_NODELIST": "all", "SLURM_CPUS_PER_TASK": "8"}
    job |= {"SLURM_SUBMIT_DIR": str(folder), "PATH": f"{folder}:{os.environ['PATH']}", **variables}
    subprocess.run(["bash", INFRA / "slurm.sh", "status"], env=job, check=True, timeout=60)
    return (folder / "log").read_text().splitlines()


@pytest.mark.parametrize("memory", [{"SLURM_MEM_PER_NODE": "4096"}, {"SLURM_MEM_PER_CPU": "512"}])
def test_slurm_script_gives_ray_the_allocation_on_every_node(tmp_path: Path, memory: dict[str, str]) -> None:
    head, other, _ = run_with_stubs(tmp_path, **memory)
    allocation = f"--num-cpus=8 --memory={3840 * 2**20} --object-store-memory={256 * 2**20}"
    assert allocation in head
    assert allocation in other


@pytest.mark.parametrize(
    ("variables", "workers"),
    [({}, "2"), ({"SLURM_GPUS_ON_NODE": "4"}, "8"), ({"SLURM_GPUS_ON_NODE": "4", "GWM_TRAIN_WORKERS": "3"}, "3")],
)
def test_slurm_script_trains_on_every_gpu_once_all_nodes_have_joined(
    tmp_path: Path, variables: dict[str, str], workers: str
) -> None:
    assert run_with_stubs(tmp_path, **variables)[2] == workers


def slurm_job(tmp_path: Path) -> Containers:
    """Two nodes, on the first of which Slurm starts the script."""
    for name, script in (("srun", SRUN), ("scontrol", SCONTROL)):
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    job = {"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": "2", "SLURM_JOB_NODELIST": "all", "SLURM_SUBMIT_DIR": str(ROOT)}
    job["SLURM_CPUS_PER_TASK"] = "8"
    given = {"PATH": f"{tmp_path}:{HERE['PATH']}", "HOME": "/root", "GWM_HOME": "/shared", "GWM_DEVICE": "cpu"}
    return Containers(tmp_path / "containers", ["first", "second"], {**HERE, **job, **given})


@needs_namespaces
@pytest.mark.minutes(cpu=2)
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_slurm_job_segments_videos(tmp_path: Path) -> None:
    render_footage(tmp_path / "rendered", num_clips=4, num_frames=6, size=(64, 112))
    with slurm_job(tmp_path) as containers:
        job = ["bash", f"{INFRA}/slurm.sh", "segment", f"{tmp_path}/rendered/footage", "--quick", "--out=/shared/masks"]
        told = containers.run("first", job, GWM_FEATURES="none")
        assert "one clip after another" not in told
        assert containers.run("first", ["sh", "-c", "ls /shared/masks/*/result.json | wc -l"]) == "4\n"


@needs_namespaces
@pytest.mark.minutes(cpu=7)
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_slurm_job_writes_a_checkpoint_and_queues_itself_again(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(6, 6))
    endless = ["--set=optimisation.num_steps=1000000", "--set=recording.checkpoint_every_steps=1000000"]
    with slurm_job(tmp_path) as containers:
        command = ["bash", str(INFRA / "slurm.sh"), "--experiment=debug", f"--dataset={dataset}", *endless]
        batch = containers.start("first", command)
        containers.wait_until("first", ["test", "-e", "/shared/runs/slurm-7/progress.json"], batch)
        (script,) = psutil.Process(batch.process.pid).children()
        script.terminate()
        batch.process.wait()
        assert containers.run("first", ["cat", "/scontrol.log"]) == "requeue 7\n", batch.log.read_text()
        containers.run("first", ["sh", "-c", "ls /shared/runs/slurm-7/checkpoints/*/checkpoint.json"])
