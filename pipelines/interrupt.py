"""Makes Ctrl-C end a command within seconds, together with every process that the command started.

Ctrl-C raises KeyboardInterrupt as usual, so that partial files are removed and Prefect and MLflow record the end of the
run. That cleanup can hang: in a client's retries, in a native call, or because a library has replaced the signal
handler. A watchdog thread therefore enforces a deadline, and kills the child processes that are left.
"""

from __future__ import annotations

import atexit
import ctypes
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import psutil

CLEANUP_SECONDS = 6.0
"""Time for an orderly shutdown after Ctrl-C."""

_EXIT_STATUS = 128 + signal.SIGINT
_EXITING = 0  # written to the wakeup pipe at exit; no signal has this number
_PR_SET_CHILD_SUBREAPER = 36  # from linux/prctl.h


@contextmanager
def interruptible() -> Iterator[None]:
    """Run a command-line program in the block, on the main thread; after Ctrl-C it exits with status 130.

    The watchdog stays active until the process exits, because exit handlers can hang too.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)  # gets each signal's number, whichever handler is installed
    interrupted = threading.Event()
    watchdog = threading.Thread(target=_watch, args=(reader, interrupted), name="interrupt-watchdog", daemon=True)
    watchdog.start()

    @atexit.register  # registered first, so it runs after the exit handlers of Ray and Prefect
    def stop_watchdog() -> None:
        if watchdog.is_alive():  # not in a forked child, which shares the pipe
            os.write(writer, bytes([_EXITING]))
            watchdog.join()

    try:
        yield
    except (KeyboardInterrupt, Exception) as error:  # libraries turn KeyboardInterrupt into errors of their own
        if isinstance(error, KeyboardInterrupt) or interrupted.is_set():
            sys.exit(_EXIT_STATUS)
        raise


def _watch(pipe: int, interrupted: threading.Event) -> None:
    if _wait_for(pipe, {signal.SIGINT, _EXITING}) == _EXITING:
        return
    interrupted.set()
    deadline = time.monotonic() + CLEANUP_SECONDS
    if sys.platform == "linux":  # adopt orphans, such as the workers of a Ray node that has stopped
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    timed_out = _wait_for(pipe, {_EXITING}, deadline) is None
    try:
        _kill_children()
    finally:
        if timed_out:
            os._exit(_EXIT_STATUS)


def _wait_for(pipe: int, numbers: set[int], deadline: float | None = None) -> int | None:
    """Read the pipe until one of ``numbers`` arrives, and return it; return None at the deadline."""
    while deadline is None or select.select([pipe], [], [], max(0.0, deadline - time.monotonic()))[0]:
        if (number := os.read(pipe, 1)[0]) in numbers:
            return number
    return None


def _kill_children() -> None:
    import psutil

    for _ in range(3):  # a process may start another one just before it is killed
        children = [child for child in psutil.Process().children(recursive=True) if _is_helper(child)]
        if not children:
            return
        for child in children:
            with suppress(psutil.Error):
                child.kill()
        psutil.wait_procs(children, timeout=0.5)


def _is_helper(process: psutil.Process) -> bool:
    """Return whether a child process works for this command; the web browser that ``gwm review`` opens does not."""
    import psutil

    try:
        return os.getsid(process.pid) == os.getsid(0) or process.cmdline()[:1] == [sys.executable]
    except (OSError, psutil.Error):  # it has ended
        return False
