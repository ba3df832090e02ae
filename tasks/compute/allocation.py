"""The CPUs, memory and torch device that this process may use, which can be a small part of the machine.

CPU affinity (``taskset``), cgroup limits (containers, systemd, Slurm) and Slurm's environment variables all count.
Ray's own detection ignores affinity and reads only the root cgroup, so a Slurm job would claim the whole node.
"""

from __future__ import annotations

import logging
import os
import socket
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import psutil

from tasks.base.errors import ConfigError
from tasks.base.settings import Settings

_CGROUP_MEMBERSHIP = Path("/proc/self/cgroup")
_CGROUP_ROOT = Path("/sys/fs/cgroup")
_MEBIBYTE = 1 << 20

_logger = logging.getLogger(__name__)
_NO_GPU = "torch sees no GPU here"


def num_cpus() -> int:
    """Return the number of CPUs that this process may keep busy; a fractional quota is rounded down, to 1 at least."""
    limits = [len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1]
    limits += _slurm("CPUS_ON_NODE")
    for group in _cgroups("cpu"):
        quota = _words(group / "cpu.max") or _words(group / "cpu.cfs_quota_us") + _words(group / "cpu.cfs_period_us")
        if len(quota) == 2 and quota[0].isdigit():  # "max" and "-1" mean no limit
            limits.append(int(quota[0]) // int(quota[1]))
    return max(1, min(limits))


def use_threads(number: int) -> None:
    """Let torch and OpenCV use this many threads in this process."""
    import cv2
    import torch  # takes seconds

    torch.set_num_threads(number)
    cv2.setNumThreads(number)


@contextmanager
def limited_threads(number: int) -> Iterator[None]:
    """Like ``use_threads``, for the duration of the block."""
    import cv2
    import torch

    of_torch = torch.get_num_threads()
    of_opencv = cv2.getNumThreads()
    use_threads(number)
    try:
        yield
    finally:
        torch.set_num_threads(of_torch)
        cv2.setNumThreads(of_opencv)


def total_memory() -> int:
    """Return the bytes of memory in this process's allocation."""
    return min([psutil.virtual_memory().total, *(limit for limit, _ in _memory_limits())])


def available_memory() -> int:
    """Return the bytes of the allocation that are still free; the page cache counts as free."""
    return max(0, min([psutil.virtual_memory().available, *(limit - used for limit, used in _memory_limits())]))


def _memory_limits() -> Iterator[tuple[int, int]]:
    """Yield each memory limit that applies, with the bytes in use under it (0 if unknown)."""
    per_cpu = [megabytes * cpus for megabytes in _slurm("MEM_PER_CPU") for cpus in _slurm("CPUS_ON_NODE")]
    for megabytes in _slurm("MEM_PER_NODE") + per_cpu:
        yield megabytes * _MEBIBYTE, 0
    for group in _cgroups("memory"):
        limit = _words(group / "memory.max") or _words(group / "memory.limit_in_bytes")
        if limit and limit[0].isdigit():
            words = _words(group / "memory.stat")
            usage = dict(zip(words[::2], words[1::2], strict=False))
            yield int(limit[0]), int(usage.get("anon") or usage.get("total_rss") or 0)


def _slurm(name: str) -> list[int]:
    """Return the value of a Slurm variable as a list, which is empty if it is unset or 0 (no limit)."""
    value = os.environ.get(f"SLURM_{name}", "")
    return [int(value)] if value.isdigit() and int(value) else []


def _cgroups(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's cgroup (v1 or v2) and of its ancestors, whose limits apply too."""
    for line in _words(_CGROUP_MEMBERSHIP, separator="\n"):
        controllers, _, path = line.partition(":")[2].partition(":")
        if path and (not controllers or controller in controllers.split(",")):
            group = Path(path.lstrip("/"))
            yield from (_CGROUP_ROOT / controllers / folder for folder in (group, *group.parents))


def _words(file: Path, separator: str | None = None) -> list[str]:
    try:
        return file.read_text().split(separator)
    except OSError:
        return []


def select_device(settings: Settings) -> str:
    """Return ``cuda`` if this process has a working GPU and the settings allow it, else ``cpu``.

    With ``GWM_DEVICE=cpu`` CUDA is not queried at all. On a cluster, ``GWM_DEVICE=cuda`` applies to the workers: a
    driver without a GPU does its own steps, such as judging a model, on the CPU.

    Raises:
        ConfigError: ``GWM_DEVICE=cuda`` is set, but there is no GPU that torch can use.
    """
    if settings.device == "cuda" and (fault := gpu_problem()) and not (settings.ray_address and fault == _NO_GPU):
        raise ConfigError(f"GWM_DEVICE=cuda, but {fault}; use auto or cpu")
    return "cpu" if settings.device == "cpu" else usable_device("cuda")


def usable_device(device: str) -> str:
    """Return ``device``, or ``cpu`` if it is a GPU that torch cannot use; the reason is logged once."""
    if device == "cpu" or not (fault := gpu_problem()):
        return device
    if fault != _NO_GPU:
        _warn_once(fault)
    return "cpu"


@cache
def _warn_once(fault: str) -> None:
    _logger.warning("%s; networks run on the CPU", fault)


def gpu_problem_of_worker() -> str | None:
    """Like ``gpu_problem``, for a node on which Ray counts a GPU. The reason names the node, for the driver's log."""
    problem = gpu_problem()
    if problem == _NO_GPU:
        problem = "torch sees none (check the driver, and LD_LIBRARY_PATH in a container)"
    return problem and f"Ray counts a GPU on {socket.gethostname()}, but {problem}"


def gpu_problem() -> str | None:
    """Return the reason why torch cannot compute on a GPU here, or None if it can.

    Ray, ``nvidia-smi`` and ``torch.cuda.device_count`` also count GPUs whose driver or architecture does not match the
    installed torch. Only running a kernel shows that a GPU works.
    """
    import torch  # slow import

    with warnings.catch_warnings(action="ignore"):  # torch would print the same reason as a long warning
        if not torch.cuda.is_available() and not torch.cuda.device_count():
            return _NO_GPU
        try:
            torch.ones(2, device="cuda").sum().item()
        except (RuntimeError, AssertionError, torch.cuda.DeferredCudaCallError) as error:
            reason = (str(error).splitlines() or [type(error).__name__])[0].partition(". ")[0]
            return f"torch {torch.__version__} cannot use the GPU ({reason})"
    return None
