"""CPU affinity, cgroup limits and Slurm allocations bound what a process, and its local Ray, may use."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from tasks.base.settings import Settings
from tasks.compute import allocation, cluster
from tasks.compute.allocation import available_memory, num_cpus, total_memory

GIB = 2**30


@pytest.fixture(autouse=True)
def _large_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(128)), raising=False)
    monkeypatch.setattr("psutil.virtual_memory", lambda: SimpleNamespace(total=512 * GIB, available=500 * GIB))
    monkeypatch.setattr(allocation, "_CGROUP_ROOT", tmp_path)
    monkeypatch.setattr(allocation, "_CGROUP_MEMBERSHIP", tmp_path / "self")
    for name in [name for name in os.environ if name.startswith("SLURM_")]:
        monkeypatch.delenv(name)


V2 = {
    "self": "0::/job/step\n",
    "job/cpu.max": "850000 100000\n",
    "job/memory.max": f"{16 * GIB}\n",
    "job/memory.stat": f"anon {GIB}\nfile {9 * GIB}\n",
    "job/step/cpu.max": "max 100000\n",
    "job/step/memory.max": "max\n",
}
V1 = {
    "self": "4:memory:/job/step\n3:cpuset:/\n2:cpu,cpuacct:/docker/not-mounted\n",
    "cpu,cpuacct/cpu.cfs_quota_us": "800000\n",
    "cpu,cpuacct/cpu.cfs_period_us": "100000\n",
    "memory/memory.limit_in_bytes": "9223372036854771712\n",
    "memory/job/memory.limit_in_bytes": f"{16 * GIB}\n",
    "memory/job/memory.stat": f"total_cache {9 * GIB}\ntotal_rss {GIB}\n",
}


@pytest.mark.parametrize("files", [V1, V2], ids=["v1", "v2"])
def test_the_limits_of_a_parent_cgroup_apply(tmp_path: Path, files: dict[str, str]) -> None:
    assert (num_cpus(), total_memory(), available_memory()) == (128, 512 * GIB, 500 * GIB)
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert (num_cpus(), total_memory(), available_memory()) == (8, 16 * GIB, 15 * GIB)


@pytest.mark.parametrize(("name", "value", "gib"), [("NODE", "16384", 16), ("CPU", "1024", 8), ("NODE", "0", 512)])
def test_slurm_limits_apply_without_cgroups(monkeypatch: pytest.MonkeyPatch, name: str, value: str, gib: int) -> None:
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "8")
    monkeypatch.setenv(f"SLURM_MEM_PER_{name}", value)
    assert (num_cpus(), total_memory()) == (8, gib * GIB)


def test_a_local_ray_is_started_with_the_allocation(monkeypatch: pytest.MonkeyPatch) -> None:
    options: dict[str, object] = {}
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 5, 7})
    monkeypatch.setenv("SLURM_MEM_PER_NODE", "4096")
    monkeypatch.setattr("ray.init", options.update)
    cluster._start_local(Settings(ray_cpus=None, device="cpu"))
    assert (options["num_cpus"], options["num_gpus"]) == (3, 0)
    assert (options["_memory"], options["object_store_memory"]) == (3840 * 2**20, 256 * 2**20)
