"""``ray start`` without the dashboard and its queries of cloud metadata addresses, and with time for a busy machine.

::

    python -m tasks.compute.start_node --head --port 6379     takes all options of `ray start`
    python -m tasks.compute.start_node --wait-for 4           waits until GWM_RAY_ADDRESS has four nodes

Every node demands Ray's token. A head generates ``~/.ray/auth_token`` if it has none; copy that to the other machines.
``--include-dashboard=true`` keeps the dashboard; ``infra/Dockerfile`` shows how to prevent the queries then.
"""

from __future__ import annotations

import os
import secrets
import sys
import time
from contextlib import nullcontext, suppress
from pathlib import Path

from ray._raylet import GcsClient  # type: ignore[attr-defined]
from ray.scripts.scripts import start

from tasks.base.settings import START_SECONDS, Settings, prepare_process
from tasks.compute.ray_start import long_start_timeout, reload_ray_config, without_usage_stats_process


def wait_for_nodes(address: str, number: int, seconds: float = START_SECONDS) -> None:
    """Wait until ``number`` nodes have joined, since a pool is sized by the nodes that exist when it starts."""
    head = GcsClient(address=address)
    deadline = time.monotonic() + seconds
    while (joined := len(head.get_all_node_info())) < number:
        if time.monotonic() > deadline:
            sys.stderr.write(f"only {joined} of {number} Ray nodes have joined after {seconds:.0f} s; continuing\n")
            return
        time.sleep(0.5)


def _demand_token(*, is_head: bool) -> None:
    """Turn token authentication on unless ``RAY_AUTH_MODE`` is set, and keep Ray's default file from other accounts."""
    mode = os.environ.setdefault("RAY_AUTH_MODE", "token")
    if mode.lower() == "token" and not (os.environ.get("RAY_AUTH_TOKEN") or os.environ.get("RAY_AUTH_TOKEN_PATH")):
        file = Path.home() / ".ray" / "auth_token"
        if is_head and not (file.exists() and file.stat().st_size):
            file.parent.mkdir(exist_ok=True)
            file.touch(mode=0o600)
            file.write_text(secrets.token_hex(32))
        with suppress(OSError):  # Ray reports a missing token, and a mounted one may be read-only
            file.chmod(0o600)
    reload_ray_config()


def main(arguments: list[str]) -> None:
    """Start a node, or wait for the others."""
    prepare_process()
    _demand_token(is_head="--head" in arguments)
    if arguments[:1] != ["--wait-for"]:
        has_dashboard = "--include-dashboard=true" in arguments
        with nullcontext() if has_dashboard else without_usage_stats_process(), long_start_timeout():
            start.main(arguments)  # exits
    address = Settings().ray_address
    if not address or len(arguments) != 2 or not arguments[1].isdecimal():
        sys.exit("--wait-for: expected a number of nodes, and the head's HOST:PORT in GWM_RAY_ADDRESS")
    wait_for_nodes(address, int(arguments[1]))


if __name__ == "__main__":
    main(sys.argv[1:])
