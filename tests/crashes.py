"""A pytest plugin for tests whose process dies.

pytest-xdist runs such a test again in a new process. If it passes there, the run still fails, but pytest drops the test
from its list of failures, so ``--last-failed`` and the second try of ``.ci/run`` would find nothing to run.
"""

from __future__ import annotations

import pytest

_crashed: list[str] = []


@pytest.hookimpl(optionalhook=True)
def pytest_handlecrashitem(crashitem: str) -> None:
    _crashed.append(crashitem)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Put the crashed tests back on the list of failures, before pytest stores it."""
    if _crashed:
        session.config.pluginmanager.get_plugin("lfplugin").lastfailed.update(dict.fromkeys(_crashed, True))
