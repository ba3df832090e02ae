"""Starts a local Ray for a command, or connects to a shared cluster.

A local Ray listens on all network interfaces, whatever address it is given, and whoever reaches it can run code. Ray
protects local clusters by default with a token in ``~/.ray/auth_token`` (``RAY_AUTH_MODE=token``), and this module does
not change that.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import ray

from tasks.compute._allocation import available_memory, num_cpus
from tasks.compute._devices import own_device
from tasks.compute.shares import HERE, Needs, Node, PoolResources, share_out
from tasks.errors import ServiceError
from tasks.release import VERSION, VERSION_VARIABLE
from tasks.settings import Settings, job_environment, prepare_process

PROJECT_ROOT = Path(__file__).resolve().parents[2]
_SHIPPED_PACKAGES = ("model", "tasks")
WORKER_START = "tasks.compute._worker_start.load_packages"
_MEBIBYTE = 1 << 20
_TOO_SLOW = "timed out during startup"  # of what Ray says then

logger = logging.getLogger(__name__)


@contextmanager
def ray_session(settings: Settings) -> Iterator[None]:
    """Provide Ray inside the block.

    If this process is connected to Ray already, that connection is used and stays open. Otherwise this connects to
    ``settings.ray_address``, or starts a local Ray that ends with the block. Raises ServiceError when that fails.
    """
    if ray.is_initialized():
        yield
        return
    try:
        if settings.ray_address:
            _connect(settings)
        else:
            start_patiently(partial(_start_local, settings))
    except Exception as error:  # Ray raises Exception itself where a busy machine starts it too slowly
        where = f"connect to Ray at {settings.ray_address}" if settings.ray_address else "start a local Ray"
        reason = str(error).strip().splitlines()[:1] or [type(error).__name__]
        raise ServiceError(
            f"can not {where}: {reason[0]}; check GWM_RAY_ADDRESS, RAY_AUTH_MODE, the room "
            "in /tmp and /dev/shm, and whether the machine is too busy"
        ) from error
    try:
        yield
    finally:
        ray.shutdown()  # a cluster keeps running


@contextmanager
def ray_if_it_starts(settings: Settings) -> Iterator[bool]:
    """Provide Ray as ``ray_session`` does; give False where none starts on this machine, whose process can do the work.

    Raises ServiceError for a cluster that does not answer.
    """
    with ExitStack() as stack:
        try:
            stack.enter_context(ray_session(settings))
            has_started = True
        except ServiceError as error:
            if settings.ray_address:
                raise
            logger.warning("one process does all of the work: %s", error)
            has_started = False
        yield has_started


def resources(needs: Needs, num_items: int, settings: Settings) -> PoolResources:
    """Share out the running Ray among actors that work on ``num_items`` items; raises ConfigError as ``share_out``."""
    if settings.ingest_actors == 0:
        return HERE
    looks_for_gpus = settings if needs.gpu else settings.model_copy(update={"device": "cpu"})
    return share_out(needs, running_nodes(looks_for_gpus), num_items, settings)


def running_nodes(settings: Settings) -> list[Node]:
    """Return what each node of the running Ray has; of this one only the GPUs that torch computes on.

    Raises ConfigError as ``own_device``, but never for want of a GPU on this node.
    """
    here = ray.get_runtime_context().get_node_id()
    return usable_nodes(ray.nodes(), here, lambda: own_device(settings) == "cuda")


def usable_nodes(nodes: Iterable[Mapping[str, Any]], here: str, computes_on_gpu: Callable[[], bool]) -> list[Node]:
    """Decide for ``running_nodes``. nodes: as Ray reports them. here: the id of this one."""
    found = [(node["NodeID"], node["Resources"]) for node in nodes if node["Alive"]]
    return [
        {**has, "GPU": 0} if name == here and has.get("GPU") and not computes_on_gpu() else has for name, has in found
    ]


def _connect(settings: Settings) -> None:
    # A job of the cluster has variables of its own, which Ray refuses to be given again, even with the same value.
    os.environ.setdefault("RAY_OVERRIDE_JOB_RUNTIME_ENV", "1")
    packages = [str(PROJECT_ROOT / name) for name in _SHIPPED_PACKAGES]
    variables = {**job_environment(), **_worker_environment(settings)}
    ray.init(address=settings.ray_address, runtime_env={"py_modules": packages, "env_vars": variables}, **_quiet())


def start_patiently(start: Callable[[], None]) -> None:
    """Start a local Ray, three times at most: it gives up after 30 seconds, which pass on a busy machine."""
    for tries_left in (2, 1, 0):
        before = {process.pid for process in _own_ray_processes()}
        try:
            start()
        except Exception as error:  # no class of its own
            for process in _own_ray_processes():  # Ray forgets them, and they would make the machine busier
                if process.pid not in before:
                    with suppress(psutil.NoSuchProcess):
                        process.kill()
            if tries_left == 0 or _TOO_SLOW not in str(error):
                raise
            logger.warning("this machine is so busy that Ray did not start within 30 seconds: trying again")
            ray.shutdown()
        else:
            return


def _own_ray_processes() -> list[psutil.Process]:
    """Return the servers of Ray that this process has started, and what they have."""
    found = []
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):  # it has ended
            if any("/ray/" in part for part in process.cmdline()):
                found.append(process)
    return found


def _start_local(settings: Settings) -> None:
    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")  # the coming default; unset it warns
    prepare_process()  # all of Ray's processes inherit it
    variables = {"PYTHONPATH": _python_path(), **_worker_environment(settings)}
    object_store = settings.ray_object_store_mb * _MEBIBYTE
    ray.init(
        address="local",  # without it Ray connects to any cluster that somebody started on this machine
        num_cpus=settings.ray_cpus or num_cpus(),
        num_gpus=0 if settings.device == "cpu" else None,
        _memory=max(available_memory() - object_store, object_store),
        include_dashboard=False,
        object_store_memory=object_store,
        runtime_env={"env_vars": variables, "worker_process_setup_hook": WORKER_START},
        **_quiet(),
    )


def _worker_environment(settings: Settings) -> dict[str, str]:
    """Return the variables that give workers the driver's version, and hide the GPUs if ``GWM_DEVICE=cpu``."""
    return {VERSION_VARIABLE: VERSION, **({"CUDA_VISIBLE_DEVICES": ""} if settings.device == "cpu" else {})}


def _quiet() -> dict[str, Any]:
    return {"log_to_driver": False, "logging_level": logging.ERROR, "configure_logging": True}


def _python_path() -> str:
    """Return the path with the project first, in case another package is called ``tasks`` too."""
    return os.pathsep.join([str(PROJECT_ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
