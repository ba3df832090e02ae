"""``gwm up`` and ``gwm down``: Prefect's server and worker and MLflow's server, on loopback and with a password.

Each server has a record with its process id and start time in ``GWM_HOME/services``, and a log beside it. ``gwm down``
stops exactly these processes and their children, never an unrelated process that has reused a process id.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import urlsplit

import psutil

from pipelines.runtime.password import CLIENT_VARIABLES, SERVER_VARIABLES, read_password
from pipelines.runtime.safeguards import require_readable_database
from tasks.base.errors import ServiceError
from tasks.base.orphans import mortal_environment
from tasks.base.release import stamped, unstamped
from tasks.base.settings import START_SECONDS, Settings

PREFECT_PORT = 4200  # Prefect's default
MLFLOW_PORT = 5000  # MLflow's default
WORK_POOL = "local-process"
WORKER_RETRIES = "8"  # the worker stops its flow runs after 12 failed requests; this makes that 100 minutes, not 20
TERMINATE_SECONDS = 10.0  # between SIGTERM and SIGKILL; a Prefect worker would wait for its flow runs
_LOOPBACK = "127.0.0.1"


@dataclass(frozen=True, kw_only=True)
class Server:
    """A started server. ``created``, the start time of its process, tells it from a later process with the same id."""

    name: str
    pid: int
    created: float
    url: str

    def process(self) -> psutil.Process | None:
        """Return the process, or None when it has ended."""
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(self.pid)
            if abs(process.create_time() - self.created) < 1 and process.status() != psutil.STATUS_ZOMBIE:
                return process
        return None


def up(
    settings: Settings,
    *,
    project_root: Path,
    prefect_port: int = PREFECT_PORT,
    mlflow_port: int = MLFLOW_PORT,
    tell: Callable[[str], None] = lambda line: None,
) -> tuple[str, str]:
    """Start the servers that are not running, deploy the flows, and return the URLs of Prefect's API and of MLflow.

    The deployments keep what was edited on the server, and the values of the variables that are not set.

    Args:
        settings: Where the servers keep their files.
        project_root: The folder that contains ``pipelines``; flow runs load their code from it.
        prefect_port: Loopback port of Prefect's server.
        mlflow_port: Loopback port of MLflow's server.
        tell: Receives progress messages.

    Raises:
        ServiceError: A port is taken or a server does not start. Servers that did start keep running.
    """
    password = read_password(settings)
    ports = {"prefect": prefect_port, "mlflow": mlflow_port}
    for server in _without_password(password, settings):
        tell(f"restarting {server.name}, which was started without the present password")
        ports[server.name] = urlsplit(server.url).port or 0
        stop(server, settings)
    started = [start_prefect(settings, ports["prefect"])]
    if settings.tracking_uri.startswith("sqlite:"):  # otherwise there is a server already
        from tasks.registry.moved_home import follow_moved_home  # torch takes seconds to import

        follow_moved_home(settings)
        started.append(start_mlflow(settings, ports["mlflow"]))
    for server in started:  # both are starting by now
        tell(f"waiting for {server.name} (process {server.pid})")
        wait_until_healthy(server, settings)
    api = started[0].url
    tell("deploying the flows of prefect.yaml")
    env = given_variables()
    env |= {"GWM_HOME": str(settings.home_path), "PREFECT_API_URL": api, CLIENT_VARIABLES["prefect"]: password}
    tell(_deploy(env, project_root))
    env["PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL"] = "INFO"
    command = _own_module("start_worker", "gwm-local")
    env |= {"PREFECT_CLIENT_MAX_RETRIES": WORKER_RETRIES, "PREFECT_CLIENT_RETRY_EXTRA_CODES": "500"}
    worker = start("worker", command, url=api, env=env, settings=settings)
    workers = f"{api}/work_pools/{WORK_POOL}/workers/filter"
    wait_until(lambda: b'"ONLINE"' in (answer(workers, b"{}", credentials=password) or b""), worker, settings)
    return api, started[1].url if len(started) > 1 else settings.tracking_uri


def _without_password(password: str, settings: Settings) -> list[Server]:
    """Return the running servers that were started without a password, or before it changed."""
    found = records(settings)
    variables = {"worker": CLIENT_VARIABLES["prefect"], **SERVER_VARIABLES}
    return [
        found[name]
        for name, variable in variables.items()
        if name in found and (process := found[name].process()) and process.environ().get(variable) != password
    ]


def start_prefect(settings: Settings, port: int) -> Server:
    """Start Prefect's server unless it is running, without waiting for it to be ready. Raises ServiceError."""
    if not running_url("prefect", settings):
        require_readable_database(os.environ)
    api = f"http://{_LOOPBACK}:{port}/api"
    command = _own_module("start_server", "prefect", "--host", _LOOPBACK, "--port", str(port))
    env = {"PREFECT_API_URL": api, "PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL": "WARNING"}  # commands are silent
    # `prefect deployment run --watch` shows a run's log only if the server streams logs, which is off by default.
    env |= {"PREFECT_SERVER_LOGS_STREAM_OUT_ENABLED": "true", "PREFECT_SERVER_LOGS_STREAM_PUBLISHING_ENABLED": "true"}
    env[SERVER_VARIABLES["prefect"]] = read_password(settings)
    return start("prefect", command, url=api, env=env, settings=settings, port=port)


def start_mlflow(settings: Settings, port: int) -> Server:
    """Serve the embedded MLflow store and its UI, like ``start_prefect``."""
    command = mlflow_command(settings, port)
    env = {"MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}  # saves 1.4 GB of processes that nothing uses
    env[SERVER_VARIABLES["mlflow"]] = read_password(settings)
    return start("mlflow", command, url=f"http://{_LOOPBACK}:{port}", env=env, settings=settings, port=port)


def wait_until_healthy(server: Server, settings: Settings) -> None:
    """Wait until a started server answers at ``/health``. Raises ServiceError like ``wait_until``."""
    wait_until(lambda: answer(f"{server.url}/health") is not None, server, settings)


def down(settings: Settings) -> list[str]:
    """Stop what ``up`` started, and return the names of the servers that were running."""
    found = records(settings)
    return [name for name in ("worker", "mlflow", "prefect") if name in found and stop(found[name], settings)]


def given_variables() -> dict[str, str]:
    """Return those variables of prefect.yaml that are set. Paths become absolute, because flow runs start elsewhere."""
    names = ("GWM_FOOTAGE", "GWM_DATASET", "GWM_MASKS", "GWM_EXPERIMENT")
    return {
        name: value if name == "GWM_EXPERIMENT" or "://" in value else str(Path(value).expanduser().absolute())
        for name in names
        if (value := os.environ.get(name))
    }


def mlflow_command(settings: Settings, port: int = MLFLOW_PORT) -> list[str]:
    """Return the command that serves the embedded MLflow store and its UI on loopback."""
    return _own_module(
        *("start_server", "mlflow", "--host", _LOOPBACK, "--port", str(port), "--workers", "1"),
        *("--backend-store-uri", settings.tracking_uri),
        *("--artifacts-destination", settings.artifact_root or str(settings.home_path / "mlflow_artifacts")),
    )


def module(*arguments: str) -> list[str]:
    """Return the command that runs a module with this interpreter."""
    return [sys.executable, "-m", *arguments]


def folder_of(settings: Settings) -> Path:
    """Return the folder of records and logs."""
    folder = settings.home_path / "services"
    folder.mkdir(exist_ok=True)
    return folder


def records(settings: Settings) -> dict[str, Server]:
    """Return the recorded servers by name, running or not."""
    return {
        path.stem: Server(**unstamped(json.loads(path.read_text()), str(path)))
        for path in folder_of(settings).glob("*.json")
    }


def running_url(name: str, settings: Settings) -> str | None:
    """Return the address of a server if it is running."""
    server = records(settings).get(name)
    return server.url if server and server.process() else None


def start(
    name: str, command: list[str], *, url: str, env: Mapping[str, str], settings: Settings, port: int | None = None
) -> Server:
    """Return the running server of that name, or start it in the background with its output in ``NAME.log``.

    Raises ServiceError when ``port`` is taken.
    """
    if running_url(name, settings):
        return records(settings)[name]
    if port is not None and not port_is_free(port):
        raise ServiceError(f"port {port} for {name} is taken: free it or choose another with --{name}-port")
    folder = folder_of(settings)
    with (folder / f"{name}.log").open("ab") as log:
        process = subprocess.Popen(
            command, env={**os.environ, **env}, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    pid = process.pid
    process.returncode = 0  # otherwise Popen warns that the server outlives it
    server = Server(name=name, pid=pid, created=psutil.Process(pid).create_time(), url=url)
    temporary = folder / f"{name}.{pid}.tmp"
    temporary.write_text(json.dumps(stamped(asdict(server))))
    temporary.replace(folder / f"{name}.json")
    return server


def stop(server: Server, settings: Settings) -> bool:
    """Stop a server and its children, with SIGKILL if they take too long; return whether it was running."""
    process = server.process()
    if process is not None:
        alive = [process, *process.children(recursive=True)]
        for end in (psutil.Process.terminate, psutil.Process.kill):
            for member in alive:
                with contextlib.suppress(psutil.NoSuchProcess):
                    end(member)
            _, alive = psutil.wait_procs(alive, timeout=TERMINATE_SECONDS)
    (folder_of(settings) / f"{server.name}.json").unlink(missing_ok=True)
    return process is not None


def wait_until(ready: Callable[[], bool], server: Server, settings: Settings) -> None:
    """Poll until ``ready()``. Raises ServiceError with the end of the log if the server exits or times out."""
    deadline = time.monotonic() + START_SECONDS
    while not ready():
        has_ended = server.process() is None
        if has_ended or time.monotonic() > deadline:
            log = folder_of(settings) / f"{server.name}.log"
            last_lines = "\n".join(log.read_text(errors="replace").splitlines()[-15:])
            what = "ended while starting" if has_ended else f"did not answer at {server.url} in {START_SECONDS:.0f} s"
            raise ServiceError(f"{server.name} {what}:\n{last_lines}")
        time.sleep(0.3)


def answer(url: str, body: bytes | None = None, *, credentials: str = "") -> bytes | None:
    """GET a loopback URL, or POST ``body`` to it, without a proxy. Return the response if its status is 200."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    request = urllib.request.Request(url, data=body, headers={"Content-Type": "application/json"})
    if credentials:
        request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(credentials.encode()).decode()}")
    try:
        with opener.open(request, timeout=5) as response:
            return response.read() if response.status == 200 else None
    except (urllib.error.URLError, TimeoutError, ConnectionError):
        return None


def port_is_free(port: int) -> bool:
    """Return whether a server could listen on this loopback port."""
    try:
        socket.create_server((_LOOPBACK, port)).close()
    except OSError:
        return False
    return True


def _own_module(name: str, *arguments: str) -> list[str]:
    """Return the command that runs a module of this package, even from a folder that has a ``tasks.py`` of its own."""
    return [sys.executable, "-P", "-m", f"{__package__}.{name}", *arguments]


def _deploy(env: Mapping[str, str], folder: Path) -> str:
    """Deploy the flows in a process of its own, because it imports all of them; return what it has printed."""
    command = module(f"{__package__}.deploy")
    variables = {**os.environ, **env, **mortal_environment()}
    finished = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    if finished.returncode != 0:
        raise ServiceError(f"deploying the flows failed:\n{finished.stdout}{finished.stderr}")
    return finished.stdout.strip()
