"""Changes to the start of a Ray node and its workers, for which Ray 2.60 has no option."""

from __future__ import annotations

import os
import socket
import sys
import time
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from unittest.mock import patch

from ray import _raylet
from ray._private import ray_constants, services
from ray._private.node import Node

from tasks.base.orphans import mortal_environment
from tasks.base.settings import START_SECONDS, local_ray_authentication

_AGENTS = ("METRICS_AGENT", "METRICS_EXPORT", "DASHBOARD_AGENT_LISTEN", "RUNTIME_ENV_AGENT")


def load_packages() -> None:
    """Import this project's packages while they are still first on ``sys.path``; the setup hook of every worker.

    Afterwards Ray puts the driver's working directory first, and that may contain a user's own ``tasks`` or ``model``.
    """
    import model  # noqa: F401
    import tasks  # noqa: F401


def reload_ray_config() -> None:
    """Make Ray read its variables again, such as ``RAY_AUTH_MODE``.

    It caches them on import, which in a user's program may precede our defaults. The driver would then send no token
    to the servers that it starts.
    """
    _raylet.Config.initialize("")  # type: ignore[attr-defined]
    _raylet.AuthenticationTokenLoader.instance().reset_cache()  # type: ignore[attr-defined]


@contextmanager
def local_token() -> Iterator[None]:
    """Give a local Ray its token for the block. A cluster that this process joins later has another one."""
    added = local_ray_authentication()
    os.environ.update(added)
    try:
        yield
    finally:
        for name in added:
            del os.environ[name]


@contextmanager
def private_node() -> Iterator[None]:
    """Make a node that starts inside the block listen on loopback only, and end with this process.

    It gets no autoscaler either, which has nothing to scale and would serve its metrics without a token.
    """
    start = services.start_ray_process

    def start_privately(*arguments: Any, env_updates: dict[str, str] | None = None, **options: Any) -> Any:
        variables = {**(env_updates or {}), **mortal_environment(), ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR: "0"}
        return start(*arguments, env_updates=variables, **options)

    with (
        patch.object(services, "start_ray_process", start_privately),
        patch.object(Node, "start_monitor", lambda *_: None),
        patch.object(ray_constants, "ENABLE_RAY_CLUSTER", False),
    ):
        yield


@contextmanager
def without_usage_stats_process() -> Iterator[None]:
    """Keep a head node that starts inside the block from starting Ray's API server, and with it the dashboard.

    That process always runs the usage statistics module, which queries the metadata addresses of three cloud providers
    even when statistics are disabled.
    """
    with patch.object(Node, "start_api_server", lambda *_, **__: None):
        yield


@contextmanager
def long_start_timeout() -> Iterator[None]:
    """Give a node that starts inside the block ``START_SECONDS`` to register.

    Ray has two fixed limits that a busy machine exceeds: the raylet exits if its Python agents take more than 15 s to
    choose their ports, and the caller gives up if the raylet has not registered after 30 s.
    """
    start = Node.start_raylet

    def start_and_wait(node: Node, *arguments: Any, **options: Any) -> None:
        _choose_agent_ports(node)
        start(node, *arguments, **options)
        _wait_until_registered(node)

    with patch.object(Node, "start_raylet", start_and_wait):
        yield


def _choose_agent_ports(node: Node) -> None:
    """Write the port files that the raylet waits for."""
    for agent in _AGENTS:
        name = getattr(_raylet, f"{agent}_PORT_NAME")
        port = getattr(node._ray_params, name) or _reserve_port(node)
        setattr(node._ray_params, name, port)
        _raylet.persist_port(node._session_dir, node._node_id, name, port)  # type: ignore[attr-defined]


def _reserve_port(node: Node) -> int:
    """Return a free port. It stays bound, so that no other server is given it before the agent listens on it."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("", 0))
    port: int = holder.getsockname()[1]
    if sys.platform == "linux":
        weakref.finalize(node, holder.close)
    else:  # BSD sockets cannot bind one address twice
        holder.close()
    return port


def _wait_until_registered(node: Node) -> None:
    """Wait until the head knows the node. After a timeout Ray's own check raises the error."""
    (raylet,) = node.all_processes["raylet"]
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with suppress(RuntimeError):  # not registered yet
            services.get_node(node.gcs_address, node._node_id)
            return
        if (status := raylet.process.poll()) is not None:
            raise RuntimeError(f"its raylet exited with status {status}, see {node.get_logs_dir_path()}")
        time.sleep(0.1)
