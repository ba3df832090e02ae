"""Deployment settings: which machine, cluster and storage to use. ``tasks.experiment`` configures what is computed.

Each field of ``Settings`` is an environment variable with the prefix ``GWM_``. To move from a laptop to a cluster, set
``GWM_RAY_ADDRESS``, ``GWM_MLFLOW_TRACKING_URI`` and ``GWM_RUNS_URI``.

S3 is configured by the standard ``AWS_*`` variables. Ray workers get the endpoint and the region from the driver, but
never credentials: those must be in the environment of every machine.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

from pydantic import Field
from pydantic_settings import BaseSettings, SettingsConfigDict

from tasks.base.errors import StorageError
from tasks.base.limits import DecodeLimits


class Settings(BaseSettings):
    """The settings of this process, read from the environment."""

    model_config = SettingsConfigDict(
        env_prefix="GWM_", frozen=True, extra="forbid", env_nested_delimiter="_", env_nested_max_split=1
    )

    home: Path = Field(
        default=Path("~/.gwm"),
        description="Folder for Prefect's and MLflow's databases, checkpoints and caches. Each node uses its own.",
    )
    ray_address: str | None = Field(
        default=None,
        description="Address of a Ray cluster: `HEAD:6379`, or `auto` on one of its nodes. By default each command "
        "that needs Ray starts a local one.",
    )
    ray_cpus: int | None = Field(
        default=None,
        ge=1,
        description="Number of CPUs of the local Ray. By default all that the process may use, given its CPU affinity, "
        "cgroup limits and Slurm allocation.",
    )
    ray_object_store_mb: int = Field(
        default=256, ge=80, description="Size of the object store of the local Ray and of each Slurm node, in MiB."
    )
    device: Literal["auto", "cpu", "cuda"] = Field(
        default="auto",
        description="Where networks run. auto: on the GPUs that work, and on the remaining CPUs. cpu: CUDA is never "
        "initialised. cuda: only on GPUs, and a missing or unusable GPU is an error.",
    )
    mlflow_tracking_uri: str | None = Field(
        default=None,
        description="MLflow's tracking and registry URI, such as `http://mlflow:5000`. By default an SQLite file in "
        "`GWM_HOME`.",
    )
    mlflow_experiment: str = Field(default="gwm", description="Name of the MLflow experiment that runs are logged to.")
    mlflow_artifacts_uri: str | None = Field(
        default=None,
        description="Folder or URI where MLflow stores models and images; by default in `GWM_HOME`. Ignored if "
        "`GWM_MLFLOW_TRACKING_URI` is set.",
    )
    runs_uri: str | None = Field(
        default=None,
        description="Folder or URI for the checkpoints and models of trainings; by default `runs` in `GWM_HOME`. On a "
        "cluster, every node must reach it.",
    )
    ray_adds_gpus: bool = Field(
        default=False,
        description="The cluster's autoscaler can start GPU nodes. If none is running, a training with several workers "
        "then waits for one, and with `GWM_DEVICE=cuda` all work that can use a GPU does.",
    )
    train_workers: int | None = Field(
        default=None,
        ge=0,
        description="Number of Ray Train workers, which share the global batch; at most its size. By default one GPU "
        "per 8 samples of the batch, and at least one worker; none for a small head on local CPUs. "
        "0 trains in the calling process.",
    )
    train_threads: int | None = Field(
        default=None,
        ge=1,
        description="CPU threads per training worker; by default the node's CPUs divided by its workers. A training "
        "without Ray follows `OMP_NUM_THREADS`.",
    )
    train_stop_seconds: float = Field(
        default=6.0, gt=0, description="Seconds that training may take to write a final checkpoint after SIGTERM."
    )
    ingest_actors: int | None = Field(
        default=None,
        ge=0,
        description="Number of Ray actors that ingest, segment, label or evaluate. By default as many as the CPUs, "
        "memory and GPUs allow, and none for a small job. 0 does the work in the calling process.",
    )
    decode: DecodeLimits = Field(
        default=DecodeLimits(), description="Limits on input footage; each is a variable GWM_DECODE_<FIELD>."
    )
    features: Literal["auto", "none"] = Field(
        default="auto",
        description="Self-supervised features for the objectness prior of `gwm segment`. auto: DINOv2, downloaded on "
        "first use. none: no download; masks then come from motion, background subtraction and colour.",
    )
    clicks: Literal["sam2", "label-free"] = Field(
        default="sam2",
        description="Model that turns clicks into masks in `gwm review`. sam2: SAM 2, trained on human-drawn masks and "
        "downloaded on first use. label-free: much less accurate, but uses no labels; implied by `GWM_FEATURES=none`.",
    )
    weights_dir: Path | None = Field(
        default=None,
        description="Folder for downloaded weights; by default `weights` in `GWM_HOME`. Each node uses its own.",
    )

    def on_this_node(self) -> Settings:
        """Return a driver's settings with the home and weights folders of this process, for use in a worker.

        The MLflow store stays the driver's. A node that names no folder uses the driver's if it sees them.
        """
        own = Settings()
        home = self.home.expanduser().resolve()
        is_shared = all(os.access(folder.expanduser(), os.R_OK) for folder in (home, self.weights_dir or home))
        if is_shared and not {"home", "weights_dir"} & own.model_fields_set:
            return self
        store = self.mlflow_tracking_uri or f"sqlite:///{home / 'mlflow.db'}"
        return self.model_copy(update={"home": own.home, "weights_dir": own.weights_dir, "mlflow_tracking_uri": store})

    @property
    def home_path(self) -> Path:
        """The absolute home folder; it is created if it does not exist."""
        path = self.home.expanduser().resolve()
        path.mkdir(parents=True, exist_ok=True)
        return path

    @property
    def tracking_uri(self) -> str:
        """MLflow's tracking URI."""
        return self.mlflow_tracking_uri or f"sqlite:///{self.home_path / 'mlflow.db'}"

    @property
    def artifact_root(self) -> str | None:
        """Where the embedded MLflow stores artifacts; None with an MLflow server, which chooses the location."""
        if self.mlflow_tracking_uri:
            return None
        return self.mlflow_artifacts_uri or (self.home_path / "mlflow_artifacts").as_uri()

    @property
    def runs_root(self) -> str:
        """Where checkpoints are written."""
        return self.runs_uri or str(self.home_path / "runs")

    @property
    def weights_path(self) -> Path:
        """Cache of downloaded weights."""
        return (self.weights_dir or self.home_path / "weights").expanduser()


START_SECONDS = 600
"""Time that a process may take to start. Seconds are enough on an idle machine, but a busy one needs minutes."""

RAY_DEFAULTS = {
    "RAY_USAGE_STATS_ENABLED": "0",
    # A submitted Ray job has its own variables, and Ray rejects setting them again, even to the same value.
    "RAY_OVERRIDE_JOB_RUNTIME_ENV": "1",
    "RAY_worker_niceness": "0",  # at Ray's default of 15, any other job on the machine starves the workers
    "RAY_agent_register_timeout_ms": str(1000 * START_SECONDS),
    "RAY_worker_register_timeout_seconds": str(START_SECONDS),
}
"""Default environment variables of a process that starts or joins Ray."""

_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
_DEFAULT_REGION = "us-east-1"  # what servers other than Amazon's expect
_SHARED = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_REGION", "AWS_DEFAULT_REGION")


@dataclass(frozen=True, kw_only=True)
class S3Setting:
    """The S3 server. An ``endpoint`` of None means Amazon S3; a ``region`` of None is left to the client library."""

    endpoint: str | None
    region: str | None

    @property
    def place(self) -> str:
        """The server's name for messages."""
        return self.endpoint or "Amazon S3"


def s3_setting(environment: Mapping[str, str] | None = None) -> S3Setting:
    """Read the S3 endpoint and region from ``environment``, by default that of this process.

    Raises:
        StorageError: The endpoint is not an http(s) address, or contains credentials.
    """
    found = os.environ if environment is None else environment
    endpoint = found.get("AWS_ENDPOINT_URL_S3") or found.get("AWS_ENDPOINT_URL") or None
    region = found.get("AWS_REGION") or found.get("AWS_DEFAULT_REGION") or None
    if endpoint is None:
        return S3Setting(endpoint=None, region=region)
    parts = urlsplit(endpoint)
    if "@" in parts.netloc:
        raise StorageError(
            "AWS_ENDPOINT_URL holds a user name or password: expected http(s)://host:port; put credentials into "
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if parts.scheme not in ("http", "https") or not parts.netloc:
        raise StorageError(f"AWS_ENDPOINT_URL={endpoint!r}: expected an address such as http://127.0.0.1:9000")
    return S3Setting(endpoint=endpoint, region=region or _DEFAULT_REGION)


def job_environment(environment: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the S3 variables that every process of a job needs, on every machine. Credentials are never included.

    Since 2025 AWS clients send checksums by default, which servers such as Ceph reject with status 411 or 501. They are
    therefore turned off when a custom endpoint is set.
    """
    found = os.environ if environment is None else environment
    setting = s3_setting(found)
    variables = {name: found[name] for name in _SHARED if found.get(name)}
    if setting.endpoint is not None:
        variables |= {
            "AWS_REGION": setting.region or _DEFAULT_REGION,
            "AWS_REQUEST_CHECKSUM_CALCULATION": "when_required",
            "AWS_RESPONSE_CHECKSUM_VALIDATION": "when_required",
        }
    return variables


def prepare_process() -> None:
    """Prepare this process's environment for S3, Ray and proxies. Call it before creating a client or starting Ray.

    Changing the environment can crash a thread that reads it, so the first call belongs at the start of the process.
    Later calls change nothing.
    """
    for name, value in (job_environment() | RAY_DEFAULTS).items():
        os.environ.setdefault(name, value)
    bypass_proxy_for_loopback()


def local_ray_authentication() -> dict[str, str]:
    """Return the variables that the environment lacks for a local Ray to demand a token.

    The token is new and never stored. Ray itself would write one to a file that every account can read.
    """
    variables = {} if "RAY_AUTH_MODE" in os.environ else {"RAY_AUTH_MODE": "token"}
    is_wanted = os.environ.get("RAY_AUTH_MODE", "token").lower() == "token"
    if is_wanted and not (os.environ.get("RAY_AUTH_TOKEN") or os.environ.get("RAY_AUTH_TOKEN_PATH")):
        variables["RAY_AUTH_TOKEN"] = secrets.token_hex(32)
    return variables


def bypass_proxy_for_loopback() -> None:
    """If a proxy is set, add the loopback addresses to ``no_proxy``; remote hosts are still reached through it.

    Both spellings of the variable are set, because HTTP clients disagree on which one they read.
    """
    # Without a proxy variable nothing is set: on macOS even no_proxy alone turns off the system's proxy settings.
    for name, proxy in list(os.environ.items()):
        if name.lower() not in ("http_proxy", "https_proxy", "all_proxy", "ws_proxy") or not proxy:
            continue
        if proxy.startswith("socks://"):  # GNOME's spelling, with which httpx cannot create any client
            os.environ[name] = proxy.replace("socks://", "socks5://", 1)
        for variable, other in (("no_proxy", "NO_PROXY"), ("NO_PROXY", "no_proxy")):
            hosts = (os.environ.get(variable) or os.environ.get(other, "")).replace(",", " ").split()
            wanted = "*" if "*" in hosts else ",".join(dict.fromkeys([*hosts, *_LOOPBACK_HOSTS]))
            if os.environ.get(variable) != wanted:
                os.environ[variable] = wanted
