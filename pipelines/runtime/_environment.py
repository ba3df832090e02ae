"""Settings, and the environment variables that Prefect, Ray and MLflow read when they are imported.

The command line calls ``prepare_environment`` before it imports them; flow runs of a worker inherit the variables from
``gwm up``. A variable that is already set is never changed.
"""

from __future__ import annotations

import logging
import os
import sys
import warnings
from pathlib import Path

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from pipelines.runtime._temporary_server import guard_temporary_server
from pipelines.runtime.servers import running_url
from tasks.errors import ConfigError, InputError
from tasks.release import VERSION
from tasks.settings import Settings, bypass_proxy_for_loopback, job_environment

PROJECT_ROOT = Path(__file__).resolve().parents[2]
"""The checkout, which holds prefect.yaml; deployments run here."""

EXPERIMENTS = Path(__file__).resolve().parents[1] / "experiments"
"""Folder of the presets."""


def project_version() -> str:
    """Return the number of this release."""
    return VERSION


def load_settings() -> Settings:
    """Read the settings from the environment; raises ConfigError that names each invalid variable."""
    try:
        settings = Settings()
    except ValidationError as error:
        problems = "; ".join(_problem(item) for item in error.errors())
        raise ConfigError(f"settings are not valid: {problems}") from error
    try:
        settings.home_path  # noqa: B018 - creates the folder
    except OSError as error:
        raise ConfigError(
            f"GWM_HOME={settings.home}: can not make the folder ({error.strerror}); set it to one that you may write to"
        ) from error
    return settings


def _problem(item: ErrorDetails) -> str:
    """Name the variable, such as GWM_DECODE_THREADS for the field ``threads`` of ``decode``."""
    if isinstance(cause := item.get("ctx", {}).get("error"), InputError):
        return str(cause)  # it names the variable
    variable = f"GWM_{'_'.join(map(str, item['loc']))}".upper()
    what = "no such setting" if item["type"] == "unexpected_keyword_argument" else item["msg"]
    return f"{variable}={item['input']!r}: {what}"


def environment_defaults(settings: Settings, *, debug: bool = False) -> dict[str, str]:
    """Return the default variables: no telemetry, no logs on the terminal, all files under home."""
    home = settings.home_path
    variables = {
        "DO_NOT_TRACK": "1",
        "GIT_PYTHON_REFRESH": "quiet",  # MLflow warns on a machine without git
        "MLFLOW_DISABLE_TELEMETRY": "true",
        "PREFECT_HOME": str(home / "prefect"),
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        # In memory, Prefect's default, leases are lost with the server, and what they lock is then locked for ever.
        "PREFECT_SERVER_CONCURRENCY_LEASE_STORAGE": "prefect.server.concurrency.lease_storage.filesystem",
        # Prefect makes its database in 10 s on a free machine; the default of 20 is too short for a busy one.
        "PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS": "240",
        "PREFECT_SERVER_UI_SHOW_PROMOTIONAL_CONTENT": "false",
        "RAY_TRAIN_ENABLE_STATE_TRACKING": "0",
        "RAY_USAGE_STATS_ENABLED": "0",
        **job_environment(),
    }
    if not debug:
        # Prefect would print the traceback of every failed run.
        variables["PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL"] = "CRITICAL"
    if api_url := running_url("prefect", settings):
        variables["PREFECT_API_URL"] = api_url
    if api_url or os.environ.get("PREFECT_API_URL"):
        # Wait up to 68 minutes for a server that is restarting. Prefect's temporary server would never come back.
        variables["PREFECT_CLIENT_MAX_RETRIES"] = "11"
    return variables


def prepare_environment(settings: Settings, *, debug: bool = False) -> None:
    """Set the defaults of unset variables. Call it before the first import of Prefect, Ray or MLflow."""
    for name, value in environment_defaults(settings, debug=debug).items():
        os.environ.setdefault(name, value)
    bypass_proxy_for_loopback()
    guard_temporary_server()
    if settings.device == "cpu":  # torch's optimisers and autograd look for GPUs even when all tensors are on the CPU
        os.environ["CUDA_VISIBLE_DEVICES"] = ""
        warnings.filterwarnings("ignore", "CUDA initialization")


class _Terminal(logging.Handler):
    """Writes messages as they are, also while a bar of progress is drawn, which replaces ``sys.stderr``."""

    def emit(self, record: logging.LogRecord) -> None:
        sys.stderr.write(f"{record.getMessage()}\n")


def show_warnings() -> None:
    """Show the warnings of this project on the terminal, which Prefect's console hides with its own."""
    for name in ("model", "tasks", "pipelines"):
        logger = logging.getLogger(name)
        if not any(isinstance(handler, _Terminal) for handler in logger.handlers):
            logger.addHandler(_Terminal(logging.WARNING))
