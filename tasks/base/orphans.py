"""Kills the processes that this one leaves behind, however it ends: also by SIGKILL, which runs no exit handler.

A child is marked by a variable in its environment, which its own children inherit. This file also runs as the reaper:
a process that waits until its parent's end of a pipe closes, and then kills every process that has the mark.
"""

from __future__ import annotations

import atexit
import os
import subprocess
import sys
import uuid
from contextlib import suppress
from functools import cache

_MARK = "STARTED_BY_GWM"


@cache
def mortal_environment() -> dict[str, str]:
    """Return the variables for a child that must end with this process, together with all its descendants."""
    mark = uuid.uuid4().hex
    reader, writer = os.pipe()
    reaper = subprocess.Popen(
        [sys.executable, "-P", __file__, mark],
        env={name: value for name, value in os.environ.items() if name != _MARK},  # it must outlive our own killer
        stdin=reader,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    os.close(reader)
    lifeline = open(writer, "wb", buffering=0)  # noqa: SIM115, PTH123 - it stays open until the process ends
    os.register_at_fork(after_in_child=lifeline.close)
    atexit.register(reaper.wait)
    atexit.register(lifeline.close)
    return {_MARK: mark, "SPT_NOENV": "1"}  # otherwise Ray's workers overwrite their environment with their title


def _reap(mark: str) -> None:
    sys.stdin.read()
    import psutil

    def is_marked(process: psutil.Process) -> bool:
        return (process.info["environ"] or {}).get(_MARK) == mark

    while orphans := list(filter(is_marked, psutil.process_iter(["environ"]))):  # one may just have started another
        for orphan in orphans:
            with suppress(psutil.NoSuchProcess):
                orphan.kill()


if __name__ == "__main__":
    _reap(sys.argv[1])
