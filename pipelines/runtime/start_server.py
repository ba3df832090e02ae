"""``python -m pipelines.runtime.start_server prefect|mlflow``: starts a server on its database.

Other options are those of ``prefect server start`` or ``mlflow server``. The server refuses other websites, and demands
the password in ``PREFECT_SERVER_API_AUTH_STRING`` or ``MLFLOW_TRACKING_PASSWORD``, or else that of ``GWM_HOME``.
"""

from __future__ import annotations

import argparse
import logging
import os
import sqlite3
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import wrapt

from pipelines.runtime.environment import PROJECT_ROOT, load_settings
from pipelines.runtime.guard import Guard
from pipelines.runtime.password import SERVER_VARIABLES, read_password
from tasks.base.settings import START_SECONDS

logger = logging.getLogger(__name__)

_URL_VARIABLES = {
    "prefect": ("PREFECT_SERVER_DATABASE_CONNECTION_URL", "PREFECT_API_DATABASE_CONNECTION_URL"),
    "mlflow": ("MLFLOW_BACKEND_STORE_URI",),
}
_POSTGRES_SCHEMES = {"prefect": "postgresql+asyncpg", "mlflow": "postgresql+psycopg2"}
_SQLITE_SCHEMES = {"prefect": "sqlite+aiosqlite", "mlflow": "sqlite"}
_LEGACY_POSTGRES_PASSWORD = "gwm"  # the default of Compose and Kubernetes up to 0.6.0
_MLFLOW_APP = "mlflow.server.fastapi_app:app"


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("server", choices=list(_URL_VARIABLES))
    parser.add_argument(
        "--postgres",
        metavar="USER@HOST[:PORT]",
        help="use the database of the server's name there, and create it if necessary; PGPASSWORD holds the password",
    )
    parser.add_argument("--sqlite", type=Path, help="the database of an earlier release, which is kept if it exists")
    given, options = parser.parse_known_args()
    variables = _URL_VARIABLES[given.server]
    if given.postgres and not any(map(os.environ.get, variables)):
        os.environ[variables[0]] = _database_url(given.server, given.postgres, given.sqlite)
    if not os.environ.get(SERVER_VARIABLES[given.server]):
        os.environ[SERVER_VARIABLES[given.server]] = read_password(load_settings())
    if given.server == "mlflow":
        _serve_mlflow(options)
    else:
        _serve_prefect(options)


def _serve_prefect(options: list[str]) -> None:
    os.environ["PREFECT_SERVER_API_CORS_ALLOWED_ORIGINS"] = ""  # also for further --workers, which have no guard
    os.environ.setdefault("PREFECT_SERVER_UI_API_URL", "/api")  # the UI's own origin, under any host name and port
    from prefect.cli import app  # it reads the variables on import

    wrapt.wrap_function_wrapper(
        "prefect.server.api.server", "create_app", lambda create, _, given, named: Guard(create(*given, **named))
    )
    _close_failed_cursors()
    sys.argv = ["prefect", "server", "start", *options]
    app()


def _serve_mlflow(options: list[str]) -> None:
    from mlflow.cli import server

    def run_guarded(run: Callable[..., Any], _: Any, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
        *command, app = arguments[0]
        if app != _MLFLOW_APP:
            sys.exit(f"cannot protect {app} with a password: omit --app-name, --gunicorn-opts and --waitress-opts")
        return run([*command, "--app-dir", str(PROJECT_ROOT), "--factory", f"{__package__}.guard:mlflow_app"], **named)

    wrapt.wrap_function_wrapper("mlflow.server", "_exec_cmd", run_guarded)
    server.main(options)


def _database_url(server: str, address: str, former: Path | None) -> str:
    """Return the URL of the server's PostgreSQL database, unless there is none yet and the ``former`` file exists."""
    with closing(_connect(address)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute("SELECT FROM pg_database WHERE datname = %s", [server])
        if not cursor.rowcount:
            if former and former.is_file():
                logger.warning("%s keeps its SQLite database %s, and does not use PostgreSQL", server, former)
                return f"{_SQLITE_SCHEMES[server]}:///{former.absolute()}"
            cursor.execute(f"CREATE DATABASE {server}")
    return f"{_POSTGRES_SCHEMES[server]}://{address}/{server}"


def _connect(address: str) -> Any:
    """Wait for PostgreSQL, which starts at the same time."""
    import psycopg2

    deadline = time.monotonic() + START_SECONDS
    url = f"postgresql://{address}/postgres"
    was_refused = False
    while True:
        try:
            return psycopg2.connect(url, connect_timeout=10)
        except psycopg2.OperationalError as error:
            if time.monotonic() > deadline or was_refused:
                sys.exit(f"cannot connect to PostgreSQL at {address}: {error}Check that it runs, and PGPASSWORD.")
            if was_refused := "password" in str(error):
                _replace_legacy_password(url)
            time.sleep(1)


def _replace_legacy_password(url: str) -> None:
    """If the user still has the password that earlier releases shared, change it to ``PGPASSWORD``."""
    import psycopg2
    from psycopg2.extensions import encrypt_password

    with (
        suppress(psycopg2.Error, KeyError),  # it has another one, or the other server is changing it too
        closing(psycopg2.connect(url, password=_LEGACY_POSTGRES_PASSWORD, connect_timeout=10)) as connection,
    ):
        hashed = encrypt_password(os.environ["PGPASSWORD"], connection.info.user, connection)
        connection.cursor().execute("ALTER ROLE CURRENT_USER PASSWORD %s", [hashed])
        connection.commit()


def _close_failed_cursors() -> None:
    """Close the cursor of a failed SQLite statement, which SQLAlchemy 2.0 leaves to the garbage collector.

    The collector runs on the event loop. It blocks there while the cursor's connection waits for the write lock, whose
    holder needs the loop to commit, so Prefect's server would stall until its timeout of a minute.
    """

    async def closing_on_error(call: Callable[..., Awaitable[Any]], cursor: Any, arguments: Any, options: Any) -> Any:
        try:
            return await call(*arguments, **options)
        except sqlite3.Error:
            await cursor.close()
            raise

    for method in ("execute", "executemany", "fetchall"):
        wrapt.wrap_function_wrapper("aiosqlite", f"Cursor.{method}", closing_on_error)


if __name__ == "__main__":
    _main()
