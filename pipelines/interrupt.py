"""Makes Ctrl-C end a command within seconds, together with every process that the command started.

Ctrl-C raises KeyboardInterrupt as usual, so that partial files are removed and Prefect and MLflow record the end of the
run. That cleanup can hang: in a client's retries, in a native call, or because a library has replaced the signal
handler. A watchdog thread therefore enforces a deadline, and kills the child processes that are left.

After SIGTERM, the deadline begins once the command has returned, because a training first writes a checkpoint.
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
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import psutil

CLEANUP_SECONDS = 7.0
"""Time for an orderly shutdown after Ctrl-C."""

_EXIT_STATUS = 128 + signal.SIGINT
# Written to the wakeup pipe after the command and after the exit handlers. No signal has these numbers.
_RETURNED = 255
_EXITING = 0
_PR_SET_CHILD_SUBREAPER = 36  # from linux/prctl.h


@contextmanager
def interruptible(*, deferred: bool = False) -> Iterator[Callable[[], None]]:
    """Run a command-line program in the block, on the main thread; after Ctrl-C it exits with status 130.

    The watchdog stays active until the process exits, because exit handlers can hang too. With ``deferred``, its
    thread starts only when the block calls the yielded function, after it has set its environment variables.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)  # gets each signal's number, whichever handler is installed
    watchdog = _Watchdog(reader)
    if not deferred:
        watchdog.start()

    @atexit.register  # registered first, so it runs after the exit handlers of Ray and Prefect
    def stop_watchdog() -> None:
        if watchdog.is_alive():  # not in a forked child, which shares the pipe
            with suppress(OSError, ValueError):  # a closed stream; the watchdog's exit would skip the flush
                sys.stdout.flush()
            os.write(writer, bytes([_EXITING]))
            watchdog.join()

    try:
        yield watchdog.start
    except SystemExit as stop:
        if not stop.code:  # Ctrl-C is the regular way to end `gwm review`
            watchdog.exit_status = 0
        raise
    except (KeyboardInterrupt, Exception) as error:  # libraries turn KeyboardInterrupt into errors of their own
        if isinstance(error, KeyboardInterrupt) or watchdog.is_interrupted:
            sys.exit(_EXIT_STATUS)
        raise
    finally:
        with suppress(BlockingIOError):  # a pipe that no watchdog reads
            os.write(writer, bytes([_RETURNED]))


class _Watchdog(threading.Thread):
    """After SIGINT or SIGTERM, ends the process and its children once the exit handlers have run or the time is up."""

    def __init__(self, pipe: int) -> None:
        super().__init__(name="interrupt-watchdog", daemon=True)
        self._pipe = pipe
        self.is_interrupted = False
        self.exit_status = _EXIT_STATUS

    def run(self) -> None:
        number = _wait_for(self._pipe, {signal.SIGINT, signal.SIGTERM, _EXITING})
        if number == signal.SIGTERM:
            number = _wait_for(self._pipe, {signal.SIGINT, _RETURNED, _EXITING})
        if number == _EXITING:
            return
        if number == _RETURNED and self.exit_status:
            self.exit_status = 128 + signal.SIGTERM
        self.is_interrupted = True
        deadline = time.monotonic() + CLEANUP_SECONDS
        try:
            if sys.platform == "linux":  # adopt orphans, such as the workers of a Ray node that has stopped
                ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            _wait_for(self._pipe, {_EXITING}, deadline)
            _kill_children()
        finally:
            os._exit(self.exit_status)  # also skips the interpreter's teardown, which takes seconds with torch loaded


def _wait_for(pipe: int, numbers: set[int], deadline: float | None = None) -> int | None:
    """Read the pipe until one of ``numbers`` arrives, and return it; return None at the deadline."""
    while deadline is None or select.select([pipe], [], [], max(0.0, deadline - time.monotonic()))[0]:
        if (number := os.read(pipe, 1)[0]) in numbers:
            return number
    return None


def _kill_children() -> None:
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
    try:
        return os.getsid(process.pid) == os.getsid(0) or process.cmdline()[:1] == [sys.executable]
    except (OSError, psutil.Error):  # it has ended
        return False
