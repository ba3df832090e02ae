"""A pytest plugin that ends a run with its slowest files, and with what it skipped and why."""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import chain

import pytest

_NUM_FILES = 20
_MIN_SECONDS = 5


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    seconds = Counter[str]()
    skipped = defaultdict[str, list[str]](list)
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            seconds[report.fspath] += report.duration
    for report in terminalreporter.stats.get("skipped", ()):
        skipped[report.longrepr[2].removeprefix("Skipped: ")].append(report.fspath)
    if slowest := [(file, taken) for file, taken in seconds.most_common(_NUM_FILES) if taken >= _MIN_SECONDS]:
        terminalreporter.section("slowest files")
        for file, taken in slowest:
            terminalreporter.line(f"{taken:4.0f} s  {file}")
    if skipped:
        terminalreporter.section("skipped")
    for reason, files in skipped.items():
        terminalreporter.line(reason)
        for file, count in sorted(Counter(files).items()):
            terminalreporter.line(f"{count:6}  {file}")
