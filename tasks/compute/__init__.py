"""Compute resources: devices, CPUs and memory, threads, and Ray actor pools.

Import ``cluster`` and ``pool`` as submodules; they are not re-exported because importing Ray is slow.
"""

from model.memory import return_free_memory, reuse_frame_memory, use_single_arena
from model.threads import mapped, prefetched
from tasks.compute._allocation import available_memory, limited_threads, num_cpus, total_memory, use_threads
from tasks.compute._devices import gpu_problem, gpu_problem_of_worker, select_device, usable

__all__ = [
    "available_memory",
    "gpu_problem",
    "gpu_problem_of_worker",
    "limited_threads",
    "mapped",
    "num_cpus",
    "prefetched",
    "return_free_memory",
    "reuse_frame_memory",
    "select_device",
    "total_memory",
    "usable",
    "use_single_arena",
    "use_threads",
]
