"""Progress and results of flows: on the console, as Prefect artifacts, and in the flow run's log."""

from __future__ import annotations

import contextvars
import logging
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from uuid import UUID

LINE_SECONDS = 10.0  # between two lines in a log or a pipe
REPORT_SECONDS = 30.0  # between two progress reports to Prefect; `--watch` prints an event and a log line for each
LOGGED_ROWS = 10  # of a table; the artifact has all rows

WAIT_SECONDS = 5.0
"""The longest that ``wait_for`` blocks."""

logger = logging.getLogger(__name__)
_is_unreachable = threading.Event()

has_progressed = threading.Event()
"""Set once any step of this process has finished a unit of its work."""


def log_step(message: str) -> None:
    """Write a line to the log of the current flow run, which ``--watch`` and Prefect's UI show; no-op outside one."""
    from prefect import get_run_logger
    from prefect.exceptions import MissingContextError

    with suppress(MissingContextError):
        get_run_logger().info(message)


class ConsoleProgress:
    """A context manager to call with (done, total, note), from any thread.

    Draws a bar on a terminal, and writes a line every ``LINE_SECONDS`` to a file or a pipe.
    """

    def __init__(self, description: str) -> None:
        self._description = description
        self._bar: Any = None  # rich.progress.Progress
        self._last_line = time.monotonic()
        self._latest = (0, 0, "")

    def __enter__(self) -> ConsoleProgress:
        if sys.stderr.isatty():
            from rich.console import Console
            from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeElapsedColumn

            note = TextColumn("[dim]{task.fields[note]}")
            columns = (TextColumn("{task.description}"), BarColumn(), TaskProgressColumn(), TimeElapsedColumn(), note)
            self._bar = Progress(*columns, console=Console(stderr=True))
            self._bar.start()
            self._task = self._bar.add_task(self._description, total=None, note="")
        return self

    def __call__(self, done: int, total: int, note: str = "") -> None:
        """Report that ``done`` of ``total`` units are finished."""
        self._latest = (done, total, note)
        if done:
            has_progressed.set()
        if self._bar is not None:
            self._bar.update(self._task, completed=done, total=total, note=note)
        elif time.monotonic() - self._last_line >= LINE_SECONDS:
            self._write_line()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._bar is not None:
            self._bar.stop()
        elif self._latest[1]:
            self._write_line()

    def _line(self) -> str:
        done, total, note = self._latest
        amount = f"{done} %" if total == 100 else f"{done}/{total}"
        return f"{self._description}: {amount} {note}".rstrip()

    def _write_line(self) -> None:
        with suppress(BrokenPipeError):  # it would replace the SystemExit of a signal, and the task would be retried
            sys.stderr.write(f"{self._line()}\n")
            sys.stderr.flush()
        self._last_line = time.monotonic()


class Progress(ConsoleProgress):
    """Progress of a Prefect task: on the console, in the run's log, and as a progress artifact.

    Args:
        description: Name of the step.
        key: Name of the artifact, of lower-case letters, digits and dashes.
    """

    def __init__(self, description: str, *, key: str) -> None:
        super().__init__(description)
        self._key = key
        self._artifact: UUID | None = None
        self._context = contextvars.copy_context()  # identifies the flow run to callers in other threads
        log_step(f"{description}: started")
        self._send(0.0)

    def __call__(self, done: int, total: int, note: str = "") -> None:
        """Report that ``done`` of ``total`` units are finished."""
        super().__call__(done, total, note)
        if time.monotonic() - self._last_artifact >= REPORT_SECONDS and not self._sending.is_alive():
            self._send(100.0 * done / max(total, 1))

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        super().__exit__(kind)
        if kind is None:
            log_step(self._line() if self._latest[1] else f"{self._description}: done")
            wait_for(self._sending)
            self._send(100.0)
            wait_for(self._sending)

    def _send(self, percent: float) -> None:
        self._last_artifact = time.monotonic()
        self._sending = self._context.copy().run(report, partial(self._write_artifact, percent))

    def _write_artifact(self, percent: float) -> None:
        from prefect.artifacts import create_progress_artifact, update_progress_artifact

        description = f"{self._description}: {self._latest[2]}".removesuffix(": ")
        if self._artifact is not None:
            revive_if_crashed()
            update_progress_artifact(self._artifact, progress=percent, description=description)
            if percent < 100:  # logged here, so that no lines queue up while the server is unreachable
                log_step(self._line())
            return
        artifact = create_progress_artifact(percent, key=self._key, description=description)
        assert isinstance(artifact, UUID)  # not a coroutine: this code is synchronous
        self._artifact = artifact


def publish_facts(facts: Mapping[str, Any], *, key: str, description: str) -> None:
    """Log named values, one to a line, and attach them to the flow run as a table with one row for each."""
    lines = (_as_line({name: value}) for name, value in facts.items())
    log_step("\n".join([description, *filter(None, lines)]))
    _attach([{"what": name, "value": str(value)} for name, value in facts.items()], key, description)


def publish_table(rows: Sequence[Mapping[str, Any]], *, key: str, description: str) -> None:
    """Attach a table to the flow run, and log its description and first rows."""
    lines = [description, *map(_as_line, rows[:LOGGED_ROWS])]
    if len(rows) > LOGGED_ROWS:
        lines.append(f"and {len(rows) - LOGGED_ROWS} more in the artifact {key}")
    log_step("\n".join(lines))
    _attach([dict(row) for row in rows], key, description)


def _as_line(values: Mapping[str, Any]) -> str:
    shown = {name: f"{value:.4g}" if isinstance(value, float) else value for name, value in values.items()}
    return ", ".join(f"{name}: {value}" for name, value in shown.items() if value not in (None, "", {}, []))


def _attach(table: list[dict[str, Any]], key: str, description: str) -> None:
    from prefect.artifacts import create_table_artifact

    wait_for(report(partial(create_table_artifact, table, key=key, description=description)))


def report(send: Callable[[], object]) -> threading.Thread:
    """Send a request to Prefect in a thread, without retries. It never fails a flow; an outage is logged once."""
    context = contextvars.copy_context()  # identifies the server and the flow run
    sending = threading.Thread(target=context.run, args=(_try, send), name="report", daemon=True)
    sending.start()
    return sending


def wait_for(sending: threading.Thread) -> None:
    """Wait for a request to finish, at most ``WAIT_SECONDS``."""
    sending.join(WAIT_SECONDS)


def revive_if_crashed() -> None:
    """Return the current flow run to Running if Prefect has marked it as crashed.

    The automation in infra/silent_runs.yaml does that when heartbeats are missing, which also happens during a server
    outage or while a laptop sleeps.
    """
    from prefect.client.orchestration import get_client
    from prefect.runtime import flow_run
    from prefect.states import Running

    if flow_run.id is None:
        return
    with get_client(sync_client=True) as client:
        state = client.read_flow_run(UUID(flow_run.id)).state
        if state is not None and state.is_crashed():
            running: Any = Running(message="still running after missed heartbeats")
            client.set_flow_run_state(UUID(flow_run.id), running, force=True)


def _try(send: Callable[[], object]) -> None:
    from prefect.settings import PREFECT_CLIENT_MAX_RETRIES, temporary_settings

    try:
        with temporary_settings({PREFECT_CLIENT_MAX_RETRIES: 0}):
            send()
        _is_unreachable.clear()
    except Exception as error:  # no failure to report progress justifies ending the flow
        if not _is_unreachable.is_set():
            logger.warning("continuing without progress reports, since the Prefect server is unreachable: %r", error)
        _is_unreachable.set()
