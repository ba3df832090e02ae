"""The password of the servers of a ``GWM_HOME``, and the variables by which their clients get it."""

from __future__ import annotations

import fcntl
import os
import secrets
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from tasks.base.settings import Settings

SERVER_VARIABLES = {"prefect": "PREFECT_SERVER_API_AUTH_STRING", "mlflow": "MLFLOW_TRACKING_PASSWORD"}
"""Where each server finds the password that it demands."""

CLIENT_VARIABLES = {"prefect": "PREFECT_API_AUTH_STRING", "mlflow": "MLFLOW_TRACKING_PASSWORD"}
"""Where the client of each server finds the password that it sends."""

MLFLOW_USER = {"MLFLOW_TRACKING_USERNAME": "gwm"}
"""MLflow's client sends a password only together with a name. The server accepts any."""


def password_file(settings: Settings) -> Path:
    """Return the path of the password, which only its owner can read."""
    return settings.home_path / "password"


def read_password(settings: Settings) -> str:
    """Return the password; it is generated on first use."""
    with open(os.open(password_file(settings), os.O_RDWR | os.O_CREAT, 0o600), "r+") as file:  # noqa: PTH123
        with suppress(OSError):  # some network file systems have neither modes nor locks
            os.fchmod(file.fileno(), 0o600)  # a restored backup may have lost its mode
            fcntl.flock(file, fcntl.LOCK_EX)
        if not (password := file.read().strip()):
            password = secrets.token_hex(32)
            file.write(password)
    return password


def write_client_script(settings: Settings, variables: Mapping[str, str]) -> Path:
    """Write a shell script that exports ``variables`` and the password, which it reads from its file."""
    password = f'"$(cat {shlex.quote(str(password_file(settings)))})"'
    values = {name: shlex.quote(value) for name, value in variables.items()}
    if settings.tracking_uri.startswith("sqlite:"):  # otherwise MLflow's server is not ours
        values |= MLFLOW_USER | {CLIENT_VARIABLES["mlflow"]: password}
    values[CLIENT_VARIABLES["prefect"]] = password
    script = settings.home_path / "servers.env"
    script.touch(mode=0o600)  # the URI of another MLflow server may hold its password
    script.write_text("".join(f"export {name}={value}\n" for name, value in values.items()))
    return script
