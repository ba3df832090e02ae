"""A pytest plugin for the tests of servers: it marks them as slow, runs them in a row, and then stops the servers."""

from __future__ import annotations

import ast
from collections.abc import Callable, Generator
from functools import cache, partial
from pathlib import Path

import pytest
from xdist.scheduler import LoadScopeScheduling

_SERVERS = ("prefect_server", "ray_cluster")  # so slow to start that their tests share one process
_SLOW_FIXTURES = {*_SERVERS, "s3_store", "s3_bucket", "browser", "pretrained_weights"}


@cache
def _servers(file: Path) -> dict[str, str]:
    """Return the server of each test that has one. This reads the source: the scheduling process collects nothing."""
    text = file.read_text()
    servers = {}
    if not any(server in text for server in _SERVERS):
        return servers
    body = ast.parse(text).body
    marks = [node for node in body if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark"]
    for function in (node for node in body if isinstance(node, ast.FunctionDef)):
        requested = " ".join(map(ast.unparse, [*marks, *function.decorator_list, function.args]))
        if server := next((server for server in _SERVERS if server in requested), None):
            servers[function.name] = server
    return servers


class _ByServer(LoadScopeScheduling):
    def _split_scope(self, nodeid: str) -> str:
        file, _, name = nodeid.partition("[")[0].partition("::")
        return _servers(self.config.rootpath / file).get(name, file)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> LoadScopeScheduling | None:
    return _ByServer(config, log) if config.getoption("dist") == "loadscope" else None


def _is_long(item: pytest.Item) -> bool:
    return any(map(item.get_closest_marker, ("timeout", "minutes"))) or item.path.parent.name == "tests"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark by fixture, before ``-m`` selects. Long groups go first, so that no process is left alone at the end."""
    for item in items:
        if _SLOW_FIXTURES.intersection(item.fixturenames) and not item.get_closest_marker("smoke"):
            item.add_marker("slow")
    long = {item.path for item in items if _is_long(item)}
    items.sort(key=lambda item: (item.originalname not in _servers(item.path), item.path not in long))


class _ServerStopper:
    """Stops the servers after a row of tests that need one: on two cores, idle servers take a tenth of the CPU."""

    def __init__(self) -> None:
        self._stops: list[Callable[[], None]] = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest) -> None:
        if fixturedef.argname in _SERVERS:
            self._stops.append(partial(fixturedef.finish, request))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Function | None) -> Generator[None, None, None]:
        yield
        if nextitem is not None and set(_SERVERS).isdisjoint(nextitem.fixturenames):
            while self._stops:
                self._stops.pop()()


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_ServerStopper())
