"""A pytest plugin that splits the long tests into parts of similar cost; ``--part=N`` leaves out all parts but one.

The marker ``minutes(cpu=3)`` gives a test's cost in core-minutes. A test that costs more than a whole part is in none.
On a module, it gives the cost of all its tests, which stay together because they share a costly fixture.
A part also has only half of the files of slow tests, by its parity, and all tests that are marked ``always``.
"""

from __future__ import annotations

import zlib
from collections.abc import Generator, Mapping
from itertools import count, islice

import pytest

PART_CORE_MINUTES = 10
"""What is left of the 45 minutes of ``.ci/run`` on two cores, with a margin for a slow machine."""

_DEFAULT_CORE_MINUTES = 1
_PLAN = pytest.StashKey[list[str]]()


def split(costs: Mapping[str, float], limit: float) -> list[list[str]]:
    """Give each test, the most costly first, to the cheapest part. Add parts until none exceeds the limit."""
    names = sorted((name for name in costs if costs[name] <= limit), key=lambda name: (-costs[name], name))

    def total(part: list[str]) -> float:
        return sum(costs[name] for name in part)

    for num_parts in count(1):
        parts: list[list[str]] = [[] for _ in range(num_parts)]
        for name in names:
            min(parts, key=total).append(name)
        if max(map(total, parts)) <= limit:
            break
    return parts


def _is_in_other_half(item: pytest.Item, part: int) -> bool:
    """A file's half follows from its name, so that a new file moves no other."""
    rotates = item.get_closest_marker("slow") and not any(map(item.get_closest_marker, ("always", "minutes")))
    return bool(rotates and (zlib.crc32(item.nodeid.partition("::")[0].encode()) + part) % 2)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", type=int, help="of the tests marked `minutes`, keep this part, modulo their number")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None, None, None]:
    """Leave out the other parts, and then, once fixtures have marked their tests as slow, the other half."""
    _keep_part(config, items)
    yield
    if (part := config.getoption("part")) is not None:
        _leave_out(config, items, {item for item in items if _is_in_other_half(item, part)})


def _leave_out(config: pytest.Config, items: list[pytest.Item], unwanted: set[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item in unwanted])
    items[:] = [item for item in items if item not in unwanted]


def _keep_part(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Split before ``-m`` and ``-k`` select, so that they do not change the parts."""
    costs = {}
    units = {}
    for item in items:
        for node, marker in islice(item.iter_markers_with_node("minutes"), 1):
            units[item] = node.nodeid
            costs[node.nodeid] = marker.kwargs.get("cpu", _DEFAULT_CORE_MINUTES)
            item.user_properties.append(("core_minutes", costs[node.nodeid]))
    if config.getoption("part") is None:
        return
    parts = split(costs, PART_CORE_MINUTES)
    number = config.getoption("part") % len(parts)
    left_out = costs.keys() - parts[number]
    _leave_out(config, items, {item for item in items if units.get(item) in left_out})
    config.stash[_PLAN] = [
        f"long tests of part {number} (the parts are 0 to {len(parts) - 1}), in core-minutes:",
        *(f"{costs[name]:6.1f}  {name}" for name in parts[number]),
        "too long for any part, and left to make test-all:",
        *(f"{cost:6.1f}  {name}" for name, cost in costs.items() if cost > PART_CORE_MINUTES),
    ]


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    return config.stash.get(_PLAN, [])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show each declared cost beside the time taken, so that an outdated one is noticed."""
    passed = terminalreporter.stats.get("passed", ())
    long = [(report, cost) for report in passed if (cost := dict(report.user_properties).get("core_minutes"))]
    if long:
        terminalreporter.section("long tests")
    for report, cost in long:
        terminalreporter.line(f"{report.duration / 60:4.1f} min, declared as cpu={cost:<4} {report.nodeid}")
