"""``python -m pipelines.runtime.start_server prefect|mlflow``: starts a server on its database.

Other options are those of ``prefect server start`` or ``mlflow server``.
"""

from __future__ import annotations

import argparse
import logging
import os
import sqlite3
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import wrapt

from tasks.settings import START_SECONDS

logger = logging.getLogger(__name__)

_URL_VARIABLES = {
    "prefect": ("PREFECT_SERVER_DATABASE_CONNECTION_URL", "PREFECT_API_DATABASE_CONNECTION_URL"),
    "mlflow": ("MLFLOW_BACKEND_STORE_URI",),
}
_POSTGRES_SCHEMES = {"prefect": "postgresql+asyncpg", "mlflow": "postgresql+psycopg2"}
_SQLITE_SCHEMES = {"prefect": "sqlite+aiosqlite", "mlflow": "sqlite"}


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
    if given.server == "mlflow":
        os.execv(sys.executable, [sys.executable, "-m", "mlflow", "server", *options])
    from prefect.cli import app  # it reads the variables on import

    _close_failed_cursors()
    sys.argv = ["prefect", "server", "start", *options]
    app()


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
    while True:
        try:
            return psycopg2.connect(f"postgresql://{address}/postgres", connect_timeout=10)
        except psycopg2.OperationalError as error:
            if time.monotonic() > deadline or "password" in str(error):
                sys.exit(f"cannot connect to PostgreSQL at {address}: {error}Check that it runs, and PGPASSWORD.")
            time.sleep(1)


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
