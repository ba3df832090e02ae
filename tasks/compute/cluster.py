"""Starts a local Ray for a command, or connects to a shared cluster.

Anyone who can connect to Ray can run code, so a local Ray listens on loopback and demands a token. It exports no
metrics, because their port would not ask for the token.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import psutil
import ray

from tasks.base.errors import ServiceError
from tasks.base.release import VERSION, VERSION_VARIABLE
from tasks.base.settings import START_SECONDS, Settings, job_environment, prepare_process
from tasks.compute.allocation import available_memory, gpu_problem_of_worker, num_cpus, select_device
from tasks.compute.contention import read_nodes
from tasks.compute.driver import WORKER_VARIABLE, serving_workers
from tasks.compute.ray_start import (
    local_token,
    long_start_timeout,
    private_node,
    reload_ray_config,
    without_usage_stats_process,
)
from tasks.compute.shares import HERE, Needs, Node, PoolResources, size_pool

PROJECT_ROOT = Path(__file__).resolve().parents[2]
_SHIPPED_PACKAGES = ("model", "tasks")
WORKER_START = "tasks.compute.ray_start.load_packages"
_SMALLEST_GPU_NODE = {"CPU": 4, "GPU": 1}
_MEBIBYTE = 1 << 20
_QUIET: dict[str, Any] = {"log_to_driver": False, "logging_level": logging.ERROR, "configure_logging": True}
_WORKER_TIMEOUTS = dict.fromkeys(
    ("RAY_TRAIN_WORKER_GROUP_START_TIMEOUT_S", "RAY_WORKER_PROCESS_SETUP_HOOK_LOAD_TIMEOUT"), str(START_SECONDS)
)
"""Both are 60 s by default. On a cluster the first stays so, because it is how training notices a lost node."""

logger = logging.getLogger(__name__)


@contextmanager
def ray_session(settings: Settings) -> Iterator[None]:
    """Connect to Ray for the duration of the block.

    An existing connection is reused and stays open. Otherwise this connects to ``settings.ray_address``, or starts a
    local Ray that stops with the block.

    Raises:
        ServiceError: Ray did not start, or the cluster is unreachable.
    """
    if ray.is_initialized():
        yield
        return
    prepare_process()  # the processes of a local Ray inherit it
    with nullcontext() if settings.ray_address else local_token():
        _start_or_connect(settings)
        try:
            with serving_workers(settings) if settings.ray_address and ray.is_initialized() else nullcontext():
                yield
        finally:
            ray.shutdown()  # a cluster keeps running


def _start_or_connect(settings: Settings) -> None:
    reload_ray_config()
    try:
        if settings.ray_address:
            _connect(settings)
        else:
            _start_local(settings)
    except Exception as error:  # Ray raises a plain Exception when its start times out
        where = f"connect to Ray at {settings.ray_address}" if settings.ray_address else "start a local Ray"
        reason = str(error).strip().splitlines()[:1] or [type(error).__name__]
        raise ServiceError(
            f"cannot {where}: {reason[0]}; check GWM_RAY_ADDRESS, RAY_AUTH_MODE, the free space "
            "in /tmp and /dev/shm, and whether the machine is overloaded"
        ) from error


@contextmanager
def optional_ray_session(settings: Settings) -> Iterator[bool]:
    """Like ``ray_session``, but yield False if a local Ray fails to start, so that the caller can do the work itself.

    Raises:
        ServiceError: A configured cluster is unreachable.
    """
    with ExitStack() as stack:
        try:
            stack.enter_context(ray_session(settings))
            has_started = True
        except ServiceError as error:
            if settings.ray_address:
                raise
            logger.warning("continuing in a single process: %s", error)
            has_started = False
        yield has_started


def resources(needs: Needs, num_items: int, settings: Settings) -> PoolResources:
    """Size a pool of actors for ``num_items`` items on the running Ray. See ``size_pool``."""
    if settings.ingest_actors == 0:
        return HERE
    node_settings = settings if needs.gpu else settings.model_copy(update={"device": "cpu"})  # skips the GPU probe
    return size_pool(needs, running_nodes(node_settings), num_items, settings)


def running_nodes(settings: Settings) -> list[Node]:
    """Return the resources of each live Ray node. This node's GPUs count only if torch can use them.

    If ``GWM_DEVICE=cuda`` is set and no GPU node runs, one that the autoscaler can add counts too.

    Raises:
        ConfigError: ``GWM_DEVICE=cuda`` is set and this node has a GPU that torch cannot use.
    """
    nodes = read_nodes()
    here = ray.get_runtime_context().get_node_id()
    if nodes.get(here, {}).get("GPU") and not _computes_on_gpu(settings):
        nodes[here] = {**nodes[here], "GPU": 0}
    lacks_gpu = settings.device == "cuda" and not any(node.get("GPU") for node in nodes.values())
    if lacks_gpu and settings.ray_address and settings.ray_adds_gpus:
        return [*nodes.values(), _SMALLEST_GPU_NODE]
    return list(nodes.values())


def _computes_on_gpu(settings: Settings) -> bool:
    """Return whether this node's GPU is to be used, and warn if it should be but does not work."""
    if settings.device == "auto" and (problem := gpu_problem_of_worker()):
        logger.warning("%s; that node computes on its CPUs", problem)
        return False
    return select_device(settings.model_copy(update={"ray_address": None})) == "cuda"  # as a worker, not a driver


def _connect(settings: Settings) -> None:
    packages = [str(PROJECT_ROOT / name) for name in _SHIPPED_PACKAGES]
    variables = {**job_environment(), **_worker_environment(settings), WORKER_VARIABLE: "1"}
    ray.init(address=settings.ray_address, runtime_env={"py_modules": packages, "env_vars": variables}, **_QUIET)


@contextmanager
def _killed_on_failure() -> Iterator[None]:
    """If the block fails, kill the Ray processes that it started; Ray leaves them running."""
    before = {process.pid for process in _own_ray_processes()}
    try:
        yield
    except Exception:
        for process in _own_ray_processes():
            if process.pid not in before:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
        raise


def _own_ray_processes() -> list[psutil.Process]:
    """Return the descendants of this process that belong to Ray."""
    found = []
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):  # it has ended
            if any("/ray/" in part for part in process.cmdline()):
                found.append(process)
    return found


def _start_local(settings: Settings) -> None:
    # This project comes first, in case another package is also called ``tasks``.
    python_path = os.pathsep.join(filter(None, [str(PROJECT_ROOT), os.environ.get("PYTHONPATH")]))
    variables = {"PYTHONPATH": python_path, **_WORKER_TIMEOUTS, **_worker_environment(settings)}
    variables["RAY_TRAIN_ENABLE_PREEMPTION_WATCHER"] = "0"  # a further process, which only a cluster needs
    object_store = settings.ray_object_store_mb * _MEBIBYTE
    with _killed_on_failure(), without_usage_stats_process(), long_start_timeout(), private_node():
        ray.init(
            address="local",  # without it Ray connects to any cluster that somebody started on this machine
            num_cpus=settings.ray_cpus or num_cpus(),
            num_gpus=0 if settings.device == "cpu" else None,
            _memory=max(available_memory() - object_store, object_store),
            include_dashboard=False,
            _system_config={"enable_metrics_collection": False},
            object_store_memory=object_store,
            runtime_env={"env_vars": variables, "worker_process_setup_hook": WORKER_START},
            **_QUIET,
        )


def _worker_environment(settings: Settings) -> dict[str, str]:
    """Return the variables that give workers the driver's version, and hide the GPUs if ``GWM_DEVICE=cpu``."""
    rate = {"GWM_DECODE_FRAME_RATE": str(settings.decode.frame_rate)} if settings.decode.frame_rate else {}
    return {VERSION_VARIABLE: VERSION, **rate, **({"CUDA_VISIBLE_DEVICES": ""} if settings.device == "cpu" else {})}
