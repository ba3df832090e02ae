"""Write a checkpoint on SIGTERM, which Slurm, Kubernetes and spot instances send shortly before preemption.

The signal reaches only the driver, which writes a stop request into the run's folder. Rank 0 polls for it, finishes its
step, writes a checkpoint and ends the attempt. The signal then goes to its original handler. Repeating the command
resumes the run.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress

from tasks.base.errors import StorageError
from tasks.training.state.run_folder import RunFolder

POLL_SECONDS = 1.0
_STOP_FILE = "stop"


def is_stop_requested(run: RunFolder, attempt: str) -> bool:
    """Return whether the driver of this attempt got a SIGTERM."""
    return (run.read(_STOP_FILE) or {}).get("attempt") == attempt


class StopRequest:
    """Polls for a request to stop this attempt, in a thread so that a slow store does not delay training."""

    def __init__(self, run: RunFolder, attempt: str) -> None:
        self._run = run
        self._attempt = attempt
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="stop-request")
        self._poll()

    def is_set(self) -> bool:
        """Return the result of the last poll without blocking."""
        if not self._found.done():
            return False
        if not self._found.result() and time.monotonic() - self._polled >= POLL_SECONDS:
            self._poll()
        return self._found.done() and self._found.result()

    def _poll(self) -> None:
        self._polled = time.monotonic()
        self._found: Future[bool] = self._thread.submit(self._read)

    def _read(self) -> bool:
        with suppress(StorageError):  # the next poll may succeed
            return is_stop_requested(self._run, self._attempt)
        return False


@contextmanager
def checkpoint_before_sigterm(run: RunFolder, attempt: str, patience_seconds: float) -> Iterator[None]:
    """Defer a SIGTERM until the training in this block has stopped, for ``patience_seconds`` at most.

    A second SIGTERM is not deferred. A run that is slower to stop, or has not started yet, is terminated: whoever
    cancels a flow run wants the cluster back, and only the steps since the last checkpoint are lost.
    """
    if threading.current_thread() is not threading.main_thread():  # Python handles signals there only
        yield
        return
    arrived = threading.Event()
    second = threading.Timer(patience_seconds, os.kill, (os.getpid(), signal.SIGTERM))

    def request_stop(*_: object) -> None:
        if arrived.is_set():
            forward_signal()
        arrived.set()
        # In a thread, since the signal may have interrupted a request to the same storage.
        threading.Thread(target=run.write, args=(_STOP_FILE, {"attempt": attempt})).start()
        second.start()

    def forward_signal() -> None:
        signal.signal(signal.SIGTERM, handler)
        if handler == signal.SIG_DFL:
            raise SystemExit(128 + signal.SIGTERM)  # unlike the default handler, lets Ray and MLflow clean up
        signal.raise_signal(signal.SIGTERM)

    handler = signal.signal(signal.SIGTERM, request_stop)
    try:
        yield
    finally:
        second.cancel()
        signal.signal(signal.SIGTERM, handler)
        if arrived.is_set():
            forward_signal()
