"""Safeguards for every process that runs a flow.

They keep the secrets of URIs out of all logs and out of what Prefect stores about a run. They also protect Prefect's
local database, and the temporary server that Prefect starts when no API URL is set.
"""

from __future__ import annotations

import logging
import os
import secrets
import signal
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from importlib import metadata, util
from pathlib import Path
from types import ModuleType
from typing import Any

import wrapt
from pydantic import SecretStr

from pipelines.runtime.password import SERVER_VARIABLES
from tasks.base.credentials import conceal_argument, map_strings, redact, redacted_errors
from tasks.base.errors import ServiceError
from tasks.base.orphans import mortal_environment

_SERVER_MODULE = "prefect.server.api.server"  # Prefect's client imports it only to start a temporary server


def install_safeguards() -> None:
    """Redact log records, and wrap Prefect's modules once they are imported. This does not import Prefect."""
    make_record = logging.getLogRecordFactory()
    logging.setLogRecordFactory(lambda *arguments, **options: _redacted(make_record(*arguments, **options)))
    wrapt.register_post_import_hook(_guard_flows, "prefect.flows")
    wrapt.register_post_import_hook(_guard_states, "prefect.states")
    wrapt.register_post_import_hook(_guard_temporary_server, _SERVER_MODULE)


def _redacted(record: logging.LogRecord) -> logging.LogRecord:
    """Return a record whose message and traceback have no secrets; other records keep their arguments."""
    with suppress(TypeError, ValueError):  # arguments that do not fit the format: the handler reports them
        if (clean := redact(message := record.getMessage())) != message:
            record.msg = clean
            record.args = ()
    if isinstance(record.exc_info, tuple):
        trace = logging.Formatter().formatException(record.exc_info)
        if (clean := redact(trace)) != trace:
            record.exc_info = None
            record.exc_text = clean
    return record


def _guard_flows(module: ModuleType) -> None:
    wrapt.wrap_function_wrapper(module, "Flow.serialize_parameters", _conceal_result)
    wrapt.wrap_function_wrapper(module, "Flow.__call__", _redact_errors)


def _guard_states(module: ModuleType) -> None:
    wrapt.wrap_function_wrapper(module, "format_exception", _redact_result)  # the message of a failed run


def _conceal_result(call: Callable[..., Any], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    return map_strings(call(*arguments, **options), conceal_argument)


def _redact_result(call: Callable[..., str], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> str:
    return redact(call(*arguments, **options))


def _redact_errors(call: Callable[..., Any], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    with redacted_errors():
        return call(*arguments, **options)


def _guard_temporary_server(module: ModuleType) -> None:
    wrapt.wrap_function_wrapper(module, "SubprocessASGIServer.start", _start)
    wrapt.wrap_function_wrapper(module, "SubprocessASGIServer._run_uvicorn_command", _run_guarded)


def _run_guarded(_: Callable[..., Any], server: Any, *__: Any) -> Any:
    """Start the server as Prefect does, but with a password, behind the guard, and ending with this process."""
    from prefect.settings import get_current_settings

    command = [sys.executable, "-P", "-m", "uvicorn", "--factory", f"{__package__}.guard:prefect_app"]
    command += ["--app-dir", str(Path(__file__).parents[2]), "--log-level", "error", "--lifespan", "on"]
    command += ["--host", "127.0.0.1", "--port", str(server.port)]
    variables = get_current_settings().to_environment_variables(exclude_unset=True)
    variables |= {"PREFECT_UI_ENABLED": "0", "PREFECT__SERVER_EPHEMERAL": "1", "PREFECT__SERVER_FINAL": "1"}
    variables[SERVER_VARIABLES["prefect"]] = _client_password()
    return subprocess.Popen(command, env=os.environ | variables | mortal_environment())


def _client_password() -> str:
    """Return the password that this process's clients send. Without one, they get a new one that is not stored."""
    from prefect.context import GLOBAL_SETTINGS_CONTEXT
    from prefect.settings import get_current_settings

    current = get_current_settings()
    if not current.api.auth_string:
        root = GLOBAL_SETTINGS_CONTEXT.settings  # that of other threads
        root.api.auth_string = root.api.auth_string or SecretStr(secrets.token_hex(32))
        current.api.auth_string = root.api.auth_string
    return current.api.auth_string.get_secret_value()


def _start(start: Callable[..., None], server: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> None:
    from prefect.settings import get_current_settings

    if not server.running:
        require_readable_database(get_current_settings().to_environment_variables(exclude_unset=True))
    # The server inherits the blocked signal and survives Ctrl-C, so that the flow can still record that it crashed.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        start(*arguments, **options)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    # An exit hook stops the server, and the default handler would skip it.
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))


def require_readable_database(environment: Mapping[str, str]) -> None:
    """Check the SQLite database that a Prefect server with these environment variables would open.

    Raises:
        ServiceError: The database is damaged or comes from a newer Prefect. The server would fail to start, which
            Prefect reports only after minutes.
    """
    urls = (environment.get(f"PREFECT_{part}_DATABASE_CONNECTION_URL") for part in ("SERVER", "API"))
    url = next(filter(None, urls), f"sqlite:///{environment.get('PREFECT_HOME', '~/.prefect')}/prefect.db")
    file = Path(url.partition(":///")[2]).expanduser().absolute()
    if not url.startswith("sqlite") or not file.is_file():
        return
    advice = "move it away (it holds only Prefect's run history and deployments), or set PREFECT_HOME to another folder"
    try:
        with closing(sqlite3.connect(file)) as database:
            revisions = database.execute("SELECT version_num FROM alembic_version").fetchall()
    except sqlite3.OperationalError:  # still empty, or locked by another command
        return
    except sqlite3.DatabaseError as error:
        raise ServiceError(f"Prefect's database {file} is damaged ({error}): {advice}") from error
    spec = util.find_spec("prefect")
    migrations = Path(str(spec and spec.origin)).parent.glob("server/database/_migrations/versions/sqlite/*.py")
    known = "".join(migration.read_text(encoding="utf-8") for migration in migrations)
    if unknown := [revision for (revision,) in revisions if known and revision not in known]:
        raise ServiceError(
            f"{file} was written by a newer Prefect than the installed {metadata.version('prefect')} (unknown schema "
            f"revision {unknown[0]}): upgrade Prefect, {advice}"
        )
