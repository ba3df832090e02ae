"""Lets the workers of a cluster call a function on the driver's machine, which may have files that they lack."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from tasks.base.settings import Settings
from tasks.storage.retries import keep_transience

Result = TypeVar("Result")

WORKER_VARIABLE = "IS_GWM_CLUSTER_WORKER"
"""Set in the workers of a job whose driver runs ``serving_workers``."""

_NAME = "driver"  # each job has a namespace of its own
_SHARED_VARIABLES = ("HF_HOME", "HF_HUB_CACHE", "HF_HUB_OFFLINE", "HF_ENDPOINT", "XDG_CACHE_HOME", "HOME")


def is_cluster_worker() -> bool:
    """Return whether ``on_driver`` can be called."""
    return WORKER_VARIABLE in os.environ


def on_driver(function: Callable[..., Result], *arguments: Any) -> Result:
    """Call a function in the driver's working directory and with its folders of weights. Calls run one at a time."""
    import ray  # slow import, which a worker has done already

    try:
        result: Result = ray.get(ray.get_actor(_NAME).call.remote(function, *arguments))
    except ray.exceptions.RayTaskError as error:
        raise error.cause from None
    return result


@contextmanager
def serving_workers(settings: Settings) -> Iterator[None]:
    """Answer the workers' ``on_driver`` calls in an actor on this node, while the block runs."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    here = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=False)
    variables = {name: value for name, value in os.environ.items() if name in _SHARED_VARIABLES}
    variables["GWM_WEIGHTS_DIR"] = str(settings.weights_path)
    options = {"name": _NAME, "num_cpus": 0, "scheduling_strategy": here, "max_restarts": -1, "max_task_retries": 1}
    actor = ray.remote(_Driver).options(**options).remote(Path.cwd(), variables)
    yield
    del actor  # Ray stops an actor when its handle is gone


class _Driver:
    def __init__(self, folder: Path, variables: Mapping[str, str]) -> None:
        del os.environ[WORKER_VARIABLE]
        os.environ.update(variables)
        with suppress(OSError):  # Ray may run as another user
            os.chdir(folder)

    def call(self, function: Callable[..., Result], *arguments: Any) -> Result:
        with keep_transience():
            return function(*arguments)
