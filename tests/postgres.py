"""A real PostgreSQL server from conda-forge, which ``make test-slow`` installs, in place of the image ``postgres``."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

PROGRAMS = Path(sys.prefix, "postgresql", "bin")
_ENTRYPOINT = """
[ -d "$1" ] || {
  echo "$POSTGRES_PASSWORD" > "$1.password"
  "$0/initdb" --no-sync --encoding=UTF8 --auth=scram-sha-256 --username="$POSTGRES_USER" --pwfile="$1.password" "$1"
  echo "host all all all scram-sha-256" >> "$1/pg_hba.conf"
}
exec "$0/postgres" -D "$1" -h "$2" -k ""
"""


def entrypoint(folder: str, host: str = "*") -> list[str]:
    """Return a command that does what the image does with its variables. It is for a host of ``tests.containers``.

    Skips the test where PostgreSQL is missing, but fails where CI=true.
    """
    if not (PROGRAMS / "postgres").is_file():
        message = "no PostgreSQL: `make test-slow` installs it if micromamba is on the PATH"
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)(message)
    return ["sh", "-ec", _ENTRYPOINT, str(PROGRAMS), folder, host]


@contextmanager
def running(folder: Path, port: int) -> Iterator[None]:
    """Run a server on loopback, for the user and the password ``gwm``. The data in ``folder`` outlasts it."""
    command = entrypoint(str(folder), host="127.0.0.1")
    if os.geteuid() == 0:  # PostgreSQL refuses root
        command = ["unshare", "--user", "--map-user=1", *command]
    variables = {"POSTGRES_USER": "gwm", "POSTGRES_PASSWORD": "gwm", "PGPORT": str(port)}
    with subprocess.Popen(command, env=os.environ | variables) as server:
        try:
            yield
        finally:
            server.send_signal(signal.SIGINT)  # the fast shutdown, as in the image
