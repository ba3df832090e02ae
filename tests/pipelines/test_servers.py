"""The servers of ``gwm up``: started, found again, and exactly those stopped. Real processes throughout."""

from __future__ import annotations

import socket
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from pipelines.runtime import servers
from pipelines.runtime.deploy import default_variables
from pipelines.runtime.environment import default_preset
from pipelines.runtime.password import CLIENT_VARIABLES, MLFLOW_USER, read_password
from tasks.base.errors import ServiceError, WeightsError
from tasks.base.settings import Settings
from tasks.storage.retries import is_transient

SLEEP = [sys.executable, "-c", "import time; time.sleep(600)"]
# A server whose child ignores SIGTERM, as a Prefect worker does while flow runs are active.
STUBBORN = """
import signal, subprocess, sys, time
child = "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('up', flush=True); time.sleep(600)"
process = subprocess.Popen([sys.executable, "-c", child], stdout=subprocess.PIPE)
process.stdout.readline()
print("ready", flush=True)
time.sleep(600)
"""


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return Settings(home=tmp_path / "home")


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def is_running(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.slow
def test_a_server_is_started_found_and_stopped_with_its_children(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servers, "TERMINATE_SECONDS", 0.5)
    command = [sys.executable, "-c", STUBBORN]
    server = servers.start("worker", command, url="http://127.0.0.1:1", env={}, settings=settings)
    log = servers.folder_of(settings) / "worker.log"
    servers.wait_until(lambda: "ready" in log.read_text(), server, settings)
    assert servers.running_url("worker", settings) == "http://127.0.0.1:1"
    assert servers.start("worker", command, url="", env={}, settings=settings) == server
    process = server.process()
    assert process is not None
    family = [process, *process.children()]
    assert len(family) == 2
    assert servers.down(settings) == ["worker"]
    assert not any(map(is_running, family))
    assert servers.running_url("worker", settings) is None
    assert servers.down(settings) == []


def test_a_stranger_with_an_old_process_id_is_left_alone(settings: Settings) -> None:
    with subprocess.Popen(SLEEP) as stranger:
        created = psutil.Process(stranger.pid).create_time()
        old = servers.Server(name="mlflow", pid=stranger.pid, created=created - 3600, url="")
        assert old.process() is None
        assert replace(old, created=created).process() is not None
        assert not servers.stop(old, settings)
        assert stranger.poll() is None
        stranger.kill()


def test_a_server_that_ends_or_never_answers_is_an_error_with_its_log(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = [sys.executable, "-c", "raise SystemExit('no room at the inn')"]
    server = servers.start("mlflow", command, url="", env={}, settings=settings)
    with pytest.raises(ServiceError, match=r"ended while starting:\n.*no room at the inn"):
        servers.wait_until(lambda: False, server, settings)
    monkeypatch.setattr(servers, "START_SECONDS", 0.0)
    server = servers.start("prefect", SLEEP, url="http://127.0.0.1:1", env={}, settings=settings)
    with pytest.raises(ServiceError, match="did not answer at http"):
        servers.wait_until(lambda: servers.answer(server.url) is not None, server, settings)
    servers.stop(server, settings)


def test_a_taken_port_is_an_error(settings: Settings, tmp_path: Path) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        with pytest.raises(ServiceError, match=rf"port {port} .* is taken.* --prefect-port"):
            servers.up(settings, project_root=tmp_path, prefect_port=port)


@pytest.mark.parametrize("method", ["amd", "imas"])
def test_each_method_has_a_default_preset_for_the_machine(method, settings, monkeypatch):
    monkeypatch.setattr("tasks.weights.fetch.fetch_weights", lambda *_, **__: None)
    cpu = settings.model_copy(update={"device": "cpu", "features": "auto"})
    assert default_preset(cpu, method) == f"{method}_dinov2"
    assert default_preset(cpu.model_copy(update={"features": settings.features}), method) == f"{method}_davis16"
    assert default_preset(cpu.model_copy(update={"device": "cuda", "ray_address": "head:6379"}), method) == method


def test_a_failed_download_does_not_change_the_default_training(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise WeightsError("can not download DINOv2") from ConnectionResetError()

    monkeypatch.setattr("tasks.weights.fetch.fetch_weights", fail)
    with pytest.raises(WeightsError, match="GWM_FEATURES=none") as failure:
        default_preset(settings.model_copy(update={"features": "auto"}))
    assert is_transient(failure.value)


def test_schedules_have_defaults_that_the_environment_overrides(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    cpu_only = settings.model_copy(update={"device": "cpu"})
    places = default_variables(cpu_only)
    assert places["GWM_FOOTAGE"] == str(settings.home_path / "footage")
    assert (settings.home_path / "footage").is_dir()
    assert places["GWM_EXPERIMENT"] == "auto"
    assert default_preset(cpu_only) == "gwm_unet_davis16"
    monkeypatch.setattr("tasks.weights.fetch.fetch_weights", lambda *_, **__: None)  # they are here
    assert default_preset(cpu_only.model_copy(update={"features": "auto"})) == "gwm"
    monkeypatch.setenv("GWM_FOOTAGE", "s3://bucket/raw")
    monkeypatch.setenv("GWM_EXPERIMENT", "debug")
    monkeypatch.setenv("GWM_MASKS", "masks")
    given = {"GWM_FOOTAGE": "s3://bucket/raw", "GWM_MASKS": str(Path.cwd() / "masks"), "GWM_EXPERIMENT": "debug"}
    assert servers.given_variables() == given


def log_in(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> str:
    """Give this process and its children the password of the servers of a home, and return it."""
    password = read_password(settings)
    for name, value in (dict.fromkeys(CLIENT_VARIABLES.values(), password) | MLFLOW_USER).items():
        monkeypatch.setenv(name, value)
    return password


def insist(url: str, body: bytes | None = None, *, credentials: str) -> bytes:
    """Ask until the server answers: on a busy machine it may need longer than a request waits."""
    while (found := servers.answer(url, body, credentials=credentials)) is None:
        time.sleep(1)
    return found
