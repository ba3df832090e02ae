"""Environment, settings, progress and retries: what all flows share."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from hatchling.metadata.core import ProjectMetadata
from hatchling.plugin.manager import PluginManager
from prefect import flow, task
from typer.testing import CliRunner

from pipelines import demo
from pipelines.cli import app
from pipelines.runtime import progress as progress_module
from pipelines.runtime import servers
from pipelines.runtime.environment import environment_defaults, load_settings, prepare_environment
from pipelines.runtime.progress import ConsoleProgress
from pipelines.runtime.retries import retried
from tasks.base.errors import ConfigError, StorageError
from tasks.base.release import VERSION
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tests.architecture import ROOT

ATTEMPTS: list[str] = []


@task(**retried(0, 0))
def fails(error: str) -> None:
    ATTEMPTS.append(error)
    raise {"storage": StorageError("the bucket is away"), "config": ConfigError("misspelt")}[error]


@flow
def failing(error: str) -> None:
    fails(error)


@pytest.mark.usefixtures("prefect_server")
@pytest.mark.parametrize(("error", "kind", "attempts"), [("storage", StorageError, 3), ("config", ConfigError, 1)])
def test_errors_of_storage_are_retried_and_bad_input_is_not(error: str, kind: type[Exception], attempts: int) -> None:
    ATTEMPTS.clear()
    with pytest.raises(kind):
        failing(error)
    assert len(ATTEMPTS) == attempts


@pytest.mark.slow
def test_a_person_reads_why_the_work_waits(tmp_path: Path) -> None:
    """Prefect's console is silent for commands, also about warnings of others."""
    code = """
import logging
from pipelines.runtime.environment import load_settings, prepare_environment, show_warnings
prepare_environment(load_settings())
show_warnings()
import prefect.main
logging.getLogger("tasks.storage").warning("%s; trying again in %g s", "the disk is away", 5.0)
logging.getLogger("tasks.storage").info("nothing")
"""
    environment = {**os.environ, "GWM_HOME": str(tmp_path)}
    environment.pop("PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL", None)
    command = [sys.executable, "-c", code]
    told = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True)
    assert told.stderr == "the disk is away; trying again in 5 s\n"


def test_defaults_never_replace_a_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PREFECT_HOME", "mine")
    monkeypatch.delenv("DO_NOT_TRACK", raising=False)
    settings = Settings(home=tmp_path)
    level = "PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL"
    prepare_environment(settings)
    assert (os.environ["PREFECT_HOME"], os.environ["DO_NOT_TRACK"]) == ("mine", "1")
    assert level in environment_defaults(settings)
    assert level not in environment_defaults(settings, debug=True)


def test_a_running_prefect_server_is_used(tmp_path: Path) -> None:
    settings = Settings(home=tmp_path)
    assert "PREFECT_API_URL" not in environment_defaults(settings)
    command = [sys.executable, "-c", "import time; time.sleep(600)"]
    server = servers.start("prefect", command, url="http://127.0.0.1:1/api", env={}, settings=settings)
    assert environment_defaults(settings)["PREFECT_API_URL"] == "http://127.0.0.1:1/api"
    servers.stop(server, settings)
    assert "PREFECT_API_URL" not in environment_defaults(settings)


@pytest.mark.slow
def test_the_environment_is_prepared_before_libraries_read_it() -> None:
    code = """
import sys
from pipelines.runtime.environment import load_settings, prepare_environment
prepare_environment(load_settings())
assert not {"prefect", "ray", "mlflow", "rich"} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True)


def test_invalid_settings_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_TRAIN_WORKERS", "many")
    with pytest.raises(ConfigError, match="GWM_TRAIN_WORKERS='many'"):
        load_settings()


def test_the_package_has_the_version_that_the_command_prints() -> None:
    metadata = ProjectMetadata(str(ROOT), PluginManager())
    assert metadata.version == VERSION == CliRunner().invoke(app, ["--version"]).stdout.split()[1]


def test_a_demanded_gpu_must_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    monkeypatch.setattr("torch.cuda.device_count", lambda: 0)
    assert select_device(Settings(device="auto")) == "cpu"
    with pytest.raises(ConfigError, match="torch sees no GPU"):
        select_device(Settings(device="cuda"))


def test_a_pipe_gets_a_line_now_and_then(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    monkeypatch.setattr(progress_module, "time", SimpleNamespace(monotonic=lambda: now))
    with ConsoleProgress("ingest") as progress:
        for done in range(1, 41):
            now = done
            progress(done, 40, f"clip {done}")
    lines = capsys.readouterr().err.splitlines()
    assert lines == [f"ingest: {done}/40 clip {done}" for done in (10, 20, 30, 40, 40)]


def test_a_closed_pipe_does_not_replace_the_exit_after_a_signal(monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(isatty=bool, write=lambda line: os.write(writer, line.encode())))
    progress = ConsoleProgress("train")
    progress(1, 2)
    with pytest.raises(SystemExit), progress:
        sys.exit(143)
    os.close(writer)


def test_parts_of_a_hundred_are_told_in_percent(capsys: pytest.CaptureFixture[str]) -> None:
    with ConsoleProgress("segment") as progress:
        progress(78, 100, "holiday: writing")
    assert capsys.readouterr().err == "segment: 78 % holiday: writing\n"


def test_the_demo_keeps_its_records_in_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in dict(os.environ).items():  # so that all of it is restored afterwards
        monkeypatch.setenv(name, value)
    for name in demo.CLEARED_VARIABLES:
        monkeypatch.setenv(name, "http://elsewhere:1")
    settings = demo.isolate_in(tmp_path)
    assert settings.tracking_uri == f"sqlite:///{tmp_path / 'home' / 'mlflow.db'}"
    assert settings.runs_root == str(tmp_path / "home" / "runs")
    assert os.environ["PREFECT_HOME"] == str(tmp_path / "home" / "prefect")
    assert "PREFECT_API_URL" not in os.environ
