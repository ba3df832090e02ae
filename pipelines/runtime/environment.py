"""The settings and presets of this installation, and the variables that Prefect, Ray and MLflow read on import.

The command line calls ``prepare_environment`` before it imports these libraries. Flow runs of a Prefect worker inherit
the variables from ``gwm up``.
"""

from __future__ import annotations

import logging
import os
import warnings
from pathlib import Path
from typing import Literal, NamedTuple

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from pipelines.runtime.password import CLIENT_VARIABLES, MLFLOW_USER, read_password
from pipelines.runtime.servers import running_url
from tasks.base.errors import ConfigError, InputError, WeightsError
from tasks.base.settings import (
    RAY_DEFAULTS,
    START_SECONDS,
    Settings,
    bypass_proxy_for_loopback,
    job_environment,
    local_ray_authentication,
)

PROJECT_ROOT = Path(__file__).resolve().parents[2]
"""The checkout, or site-packages for an installed wheel. Deployments run in this folder."""

EXPERIMENTS = Path(__file__).resolve().parents[1] / "experiments"
"""Folder of the presets."""

AUTO = "auto"
"""In place of a preset's name: the flow chooses one."""


MethodName = Literal["gwm", "amd", "imas"]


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
            f"GWM_HOME={settings.home}: cannot create the folder ({error.strerror}); set it to a writable one"
        ) from error
    return settings


def _problem(item: ErrorDetails) -> str:
    """Describe a validation error by its variable: GWM_DECODE_THREADS for the field ``decode.threads``."""
    if isinstance(cause := item.get("ctx", {}).get("error"), InputError):
        return str(cause)  # it names the variable
    variable = f"GWM_{'_'.join(map(str, item['loc']))}".upper()
    what = "no such setting" if item["type"] == "unexpected_keyword_argument" else item["msg"]
    return f"{variable}={item['input']!r}: {what}"


def environment_defaults(settings: Settings, *, debug: bool = False) -> dict[str, str]:
    """Return default environment variables: no telemetry, no library logs on the terminal, all files in GWM_HOME."""
    home = settings.home_path
    variables = {
        "DO_NOT_TRACK": "1",
        "GIT_PYTHON_REFRESH": "quiet",  # MLflow warns on a machine without git
        "MLFLOW_DISABLE_TELEMETRY": "true",
        "PREFECT_HOME": str(home / "prefect"),
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        # By default Prefect keeps leases in memory, so after a restart of the server their locks are never released.
        "PREFECT_SERVER_CONCURRENCY_LEASE_STORAGE": "prefect.server.concurrency.lease_storage.filesystem",
        # Creating the database takes 10 s on an idle machine; the default of 20 s is too short for a busy one.
        "PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS": str(START_SECONDS),
        "PREFECT_SERVER_UI_SHOW_PROMOTIONAL_CONTENT": "false",
        "RAY_TRAIN_ENABLE_STATE_TRACKING": "0",
        **RAY_DEFAULTS,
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
        variables["PREFECT_CLIENT_RETRY_EXTRA_CODES"] = "500"  # its answer while its database is down
    return variables


def passwords_of_own_servers(settings: Settings) -> dict[str, str]:
    """Return the password's variables for the servers of ``gwm up`` that this process uses. No other server gets it."""
    variables = {}
    for name, url in (("prefect", os.environ.get("PREFECT_API_URL")), ("mlflow", settings.mlflow_tracking_uri)):
        if url and url.rstrip("/").replace("//localhost:", "//127.0.0.1:") == running_url(name, settings):
            variables[CLIENT_VARIABLES[name]] = read_password(settings)
            variables |= MLFLOW_USER if name == "mlflow" else {}
    return variables


def prepare_environment(settings: Settings, *, debug: bool = False) -> None:
    """Apply ``environment_defaults`` to unset variables. Call it before importing Prefect, Ray, MLflow or torch.

    It also sets the servers' password, exempts loopback from any proxy, and hides all GPUs if ``GWM_DEVICE=cpu``.
    """
    for name, value in environment_defaults(settings, debug=debug).items():
        os.environ.setdefault(name, value)
    logging.raiseExceptions = debug  # Prefect would print every batch of logs that its server cannot store
    os.environ.update(passwords_of_own_servers(settings))
    bypass_proxy_for_loopback()
    if settings.device == "cpu":  # torch's optimisers and autograd look for GPUs even when all tensors are on the CPU
        os.environ["CUDA_VISIBLE_DEVICES"] = ""
        warnings.filterwarnings("ignore", "CUDA initialization")


def prepare_ray_driver(settings: Settings) -> None:
    """Set what ``ray.init`` would set while Prefect's threads are running. A server must not inherit these."""
    os.environ.setdefault("PYTHONBREAKPOINT", "ray.util.rpdb._driver_set_trace")
    if not settings.ray_address:
        os.environ.update(local_ray_authentication())


def show_warnings() -> None:
    """Print this project's warnings, which would otherwise be hidden along with Prefect's console log."""
    assert logging.lastResort  # it writes to the current ``sys.stderr``, which a progress bar replaces
    for name in ("model", "tasks", "pipelines"):
        logging.getLogger(name).addHandler(logging.lastResort)


class _Presets(NamedTuple):
    for_gpu: str | None
    on_dinov2: str
    without_features: str


_PRESETS = {
    "gwm": _Presets(None, "gwm", "gwm_unet_davis16"),
    "amd": _Presets("amd", "amd_dinov2", "amd_davis16"),
    "imas": _Presets("imas", "imas_dinov2", "imas_davis16"),
}


def default_preset(settings: Settings, method: MethodName = "gwm") -> str:
    """Return the preset of a method to train when the user names none.

    This is one on the DINOv2 weights, which are downloaded here. With ``GWM_FEATURES=none`` it is a small network from
    scratch, which is less accurate. AMD and IMAS get their paper's preset with a local GPU or ``GWM_DEVICE=cuda``.

    Raises:
        WeightsError: if the download fails. A fallback would decide the preset of all later retrainings.
    """
    from tasks.compute.allocation import select_device  # torch takes seconds to import
    from tasks.weights.catalogue import DINOV2_WEIGHTS
    from tasks.weights.fetch import fetch_weights

    presets = _PRESETS[method]
    if presets.for_gpu and "cuda" in (select_device(settings), settings.device):
        return presets.for_gpu
    if settings.features == "none":
        return presets.without_features
    try:
        fetch_weights(DINOV2_WEIGHTS, cache=settings.weights_path)
    except WeightsError as error:
        raise WeightsError(f"{error}; or set GWM_FEATURES=none to train a far less accurate model") from error
    return presets.on_dinov2
