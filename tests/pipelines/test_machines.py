"""Commands behind a proxy, with a newer Prefect database, and after Ctrl-C."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx
import psutil
import pytest
import requests

from pipelines.priority import yield_cpus
from pipelines.runtime import servers
from pipelines.runtime.environment import prepare_environment
from pipelines.runtime.safeguards import require_readable_database
from tasks.base.errors import ServiceError
from tasks.base.settings import Settings
from tests.architecture import ROOT


@contextmanager
def answering(body: bytes) -> Iterator[str]:
    """Serve ``body`` for every GET on loopback, and yield the URL. As a proxy it forwards nothing."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def without_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"])
def test_loopback_is_reached_directly_and_remote_hosts_through_the_proxy(
    variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_proxies(monkeypatch)
    with answering(b"proxy") as proxy, answering(b"direct") as own:
        monkeypatch.setenv(variable, proxy)
        prepare_environment(Settings())
        for url in (own, own.replace("127.0.0.1", "localhost")):
            assert httpx.get(url).content == requests.get(url).content == b"direct"
            with urllib.request.build_opener().open(url) as response:
                assert response.read() == b"direct"
        remote = "http://remote.invalid"  # a name that cannot exist; only the mock proxy sees it
        assert httpx.get(remote).content == requests.get(remote).content == b"proxy"


@pytest.mark.parametrize(
    ("given", "expected"), [("a.invalid, localhost", "a.invalid,localhost,127.0.0.1,::1"), ("*", "*")]
)
def test_the_users_own_exceptions_are_kept(given: str, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    without_proxies(monkeypatch)
    monkeypatch.setenv("https_proxy", "http://proxy.invalid")
    monkeypatch.setenv("NO_PROXY", given)
    prepare_environment(Settings())
    assert os.environ["no_proxy"] == os.environ["NO_PROXY"] == expected


def test_only_a_permanent_prefect_server_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PREFECT_API_URL", raising=False)
    monkeypatch.delenv("PREFECT_CLIENT_MAX_RETRIES", raising=False)
    prepare_environment(Settings())
    assert "PREFECT_CLIENT_MAX_RETRIES" not in os.environ
    monkeypatch.setenv("PREFECT_API_URL", "http://prefect.invalid/api")
    prepare_environment(Settings())
    assert os.environ["PREFECT_CLIENT_MAX_RETRIES"] == "11"


def write_database(folder: Path, revision: str) -> None:
    with closing(sqlite3.connect(folder / "prefect.db")) as database:
        database.execute(f"CREATE TABLE alembic_version AS SELECT '{revision}' AS version_num")


FLOW = """
from pipelines.runtime.environment import load_settings, prepare_environment
prepare_environment(load_settings())
from prefect import flow
flow(lambda: None, name="nothing")()
"""


@pytest.mark.slow
def test_a_newer_prefect_database_is_refused_before_a_server_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_database(tmp_path, "0123456789ab")
    before = (tmp_path / "prefect.db").read_bytes()
    for name in [name for name in os.environ if name.startswith("PREFECT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PREFECT_HOME", str(tmp_path))
    with pytest.raises(ServiceError, match="was written by a newer Prefect"):
        servers.start_prefect(Settings(), 0)
    finished = subprocess.run([sys.executable, "-c", FLOW], cwd=ROOT, capture_output=True, text=True, check=False)
    assert f"ServiceError: {tmp_path}/prefect.db was written by a newer Prefect" in finished.stderr.splitlines()[-1]
    assert (tmp_path / "prefect.db").read_bytes() == before


def test_an_older_database_is_accepted_and_a_damaged_one_is_named(tmp_path: Path) -> None:
    write_database(tmp_path, "14806cb26270")  # a revision of July 2026
    require_readable_database({"PREFECT_HOME": str(tmp_path)})
    (tmp_path / "prefect.db").write_bytes(b"not a database" * 100)
    with pytest.raises(ServiceError, match="is damaged"):
        require_readable_database({"PREFECT_HOME": str(tmp_path)})


def interrupt(arguments: list[str], number: int = signal.SIGINT) -> tuple[int, float, str]:
    """Run Python until it prints a line, then send Ctrl-C or a signal. Return the exit status, seconds, and output.

    Fails if any process that it started is left.
    """
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PREFECT_")}
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=ROOT,
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a shell's background job ignores it
    ) as process:
        try:
            assert process.stdout.readline() == "ready\n"
            family = psutil.Process(process.pid).children(recursive=True)
            (os.killpg if number == signal.SIGINT else os.kill)(process.pid, number)
            start = time.monotonic()
            process.wait(timeout=60)
            seconds = time.monotonic() - start
        finally:
            process.kill()
        left = []
        for member in family:
            with suppress(psutil.NoSuchProcess):
                if member.status() != psutil.STATUS_ZOMBIE:
                    left.append(member.cmdline())
                    member.kill()
        assert not left
        return process.returncode, seconds, process.stdout.read()


PROGRAM = """
import atexit, signal, subprocess, sys, time
from pipelines import interrupt
interrupt.CLEANUP_SECONDS = 1
with interrupt.interruptible():
    subprocess.Popen([sys.executable, "-c", "import time; time.sleep(100)"], start_new_session=True)
    {}
    try:
        print("ready", flush=True)
        time.sleep(100)
    finally:
        print("cleaned up", flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("obstacle", "output"),
    [
        ("pass", "cleaned up\n"),
        ("atexit.register(time.sleep, 100)", "cleaned up\n"),
        ("signal.signal(signal.SIGINT, lambda *_: None)", ""),
    ],
)
def test_ctrl_c_ends_a_program_and_its_children(obstacle: str, output: str) -> None:
    status, seconds, printed = interrupt(["-c", PROGRAM.format(obstacle)])
    assert (status, printed) == (130, output)
    assert seconds < 10


@pytest.mark.slow
def test_an_exit_handler_cannot_delay_the_end_after_sigterm() -> None:
    obstacle = "atexit.register(time.sleep, 100); signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))"
    status, _, printed = interrupt(["-c", PROGRAM.format(obstacle)], signal.SIGTERM)
    assert (status, printed) == (143, "cleaned up\n")


COMMAND_IN_A_FLOW = """
import sys, time
import gwm.__main__
from pipelines.cli import app

@app.command()
def wait():
    from prefect import flow

    @flow
    def waiting():
        print("ready", flush=True)
        time.sleep(100)

    waiting()

gwm.__main__.main()
"""


@pytest.mark.minutes
def test_ctrl_c_ends_a_flow_which_is_recorded_as_crashed() -> None:
    status, seconds, _ = interrupt(["-c", COMMAND_IN_A_FLOW, "wait"])
    assert status == 130
    assert seconds < 10
    with closing(sqlite3.connect(Settings().home_path / "prefect/prefect.db")) as database:
        assert database.execute("SELECT state_type FROM flow_run").fetchall() == [("CRASHED",)]


@pytest.mark.minutes
def test_sigterm_ends_a_flow_and_its_temporary_server() -> None:
    assert interrupt(["-c", COMMAND_IN_A_FLOW, "wait"], signal.SIGTERM)[0] == 143


@pytest.mark.parametrize(("run_id", "address", "steps"), [("a", "", [10]), ("", "", []), ("a", "head:6379", [])])
def test_only_scheduled_masks_on_a_single_machine_lower_their_priority(monkeypatch, run_id, address, steps):
    asked = []
    monkeypatch.setattr(os, "nice", lambda step: asked.append(step) or 0)
    monkeypatch.setenv("PREFECT__FLOW_RUN_ID", run_id)
    if address:
        monkeypatch.setenv("GWM_RAY_ADDRESS", address)
    yield_cpus()
    assert list(filter(None, asked)) == steps
