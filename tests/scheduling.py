"""A pytest plugin that marks the tests of servers as slow, and distributes slow tests over processes."""

from __future__ import annotations

from functools import cache
from pathlib import Path

import pytest
from xdist.scheduler import LoadScopeScheduling

_SERVERS = ("prefect_server", "ray_cluster")  # so slow to start that their tests share one process
_SLOW_FIXTURES = {*_SERVERS, "s3_store", "s3_bucket", "browser", "sam2_weights", "dinov2_weights"}


@cache
def _group(file: Path) -> str:
    """Return the server that a file uses, or else its path. The scheduling process knows no fixtures, only files."""
    text = file.read_text()
    return next((server for server in _SERVERS if server in text), str(file))


class _ByServer(LoadScopeScheduling):
    def _split_scope(self, nodeid: str) -> str:
        return _group(self.config.rootpath / nodeid.partition("::")[0])


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> LoadScopeScheduling | None:
    return _ByServer(config, log) if config.getoption("dist") == "loadscope" else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark by fixture, before ``-m`` selects. Long groups go first, so that no process is left alone at the end."""
    for item in items:
        if _SLOW_FIXTURES.intersection(item.fixturenames):
            item.add_marker("slow")
    long = {item.path for item in items if item.get_closest_marker("timeout") or item.path.parent.name == "tests"}
    items.sort(key=lambda item: (_group(item.path) not in _SERVERS, item.path not in long))
