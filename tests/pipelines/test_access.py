"""The servers admit only their password and their own pages, and a command leaves neither runs nor processes behind."""

from __future__ import annotations

import base64
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import httpx
import psutil
import pytest
from prefect import flow
from prefect.client.orchestration import SyncPrefectClient, get_client
from prefect.exceptions import PrefectHTTPStatusError
from prefect.runtime import flow_run
from typer.testing import CliRunner
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from pipelines.cli import app
from pipelines.runtime import servers
from pipelines.runtime.environment import prepare_environment
from pipelines.runtime.guard import has_password, is_foreign
from pipelines.runtime.password import password_file, read_password, write_client_script
from pipelines.runtime.progress import ConsoleProgress, publish_facts
from pipelines.runtime.refusals import tidy_refusals
from tasks.base.errors import ConfigError, ServiceError, StorageError
from tasks.base.settings import Settings
from tests.architecture import ROOT
from tests.browser import chromium
from tests.pipelines.test_servers import SLEEP, free_port, is_running

FOREIGN = {"origin": "https://other.example"}


def basic(credentials: str) -> dict[str, str]:
    return {"authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({}, False),
        ({"origin": "http://localhost:9000"}, False),
        ({"origin": "https://proxy.example", "sec-fetch-site": "same-origin"}, False),
        ({"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}, False),
        (FOREIGN, True),
        ({"origin": "null"}, True),
        ({"origin": "http://localhost:9001"}, True),
        ({"sec-fetch-site": "same-site", "sec-fetch-dest": "script"}, True),
        (FOREIGN | {"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}, True),
    ],
)
def test_only_the_own_origin_and_links_are_not_foreign(headers: dict[str, str], expected: bool) -> None:
    assert is_foreign({"host": "localhost:9000"} | headers) is expected


def test_only_the_whole_password_counts() -> None:
    assert has_password(basic("anyone:secret"), "secret")
    for headers in ({}, basic("secret:"), basic("gwm:secre"), basic("gwm:é"), {"authorization": "Basic é"}):
        assert not has_password(headers, "secret")


def test_a_home_gets_one_private_password(tmp_path: Path) -> None:
    settings = Settings()
    with ThreadPoolExecutor(8) as threads:
        (password,) = set(threads.map(read_password, [settings] * 8))
    assert len(password) == 64
    assert password_file(settings).stat().st_mode & 0o777 == 0o600
    assert read_password(Settings(home=tmp_path)) != password


def test_the_script_exports_the_password_without_holding_it(tmp_path: Path) -> None:
    settings = Settings(home=tmp_path / "it's my $home")
    password = read_password(settings)
    script = write_client_script(settings, {"PREFECT_API_URL": "http://a/api"})
    command = '. "$0"; printenv PREFECT_API_URL PREFECT_API_AUTH_STRING MLFLOW_TRACKING_PASSWORD'
    assert subprocess.check_output(["sh", "-c", command, script], text=True).split() == [
        "http://a/api",
        *[password] * 2,
    ]
    assert password not in script.read_text()


@pytest.mark.parametrize(("host", "is_own"), [("127.0.0.1:1", True), ("localhost:1", True), ("127.0.0.1:2", False)])
def test_commands_give_the_password_to_their_own_servers_only(
    host: str, is_own: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = Settings(mlflow_tracking_uri=f"http://{host}")
    monkeypatch.setenv("PREFECT_API_URL", f"http://{host}/api")
    servers.start("prefect", SLEEP, url="http://127.0.0.1:1/api", env={}, settings=settings)
    servers.start("mlflow", SLEEP, url="http://127.0.0.1:1", env={}, settings=settings)
    try:
        prepare_environment(settings)
    finally:
        servers.down(settings)
    for name in ("PREFECT_API_AUTH_STRING", "MLFLOW_TRACKING_PASSWORD"):
        assert (os.environ.get(name) == read_password(settings)) is is_own


def test_up_replaces_a_server_without_the_password_on_its_port(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: Settings, port: int) -> None:
        raise ServiceError(f"starting on {port}")

    settings = Settings()
    old = servers.start("prefect", SLEEP, url="http://127.0.0.1:1234/api", env={}, settings=settings)
    variables = {"MLFLOW_TRACKING_PASSWORD": read_password(settings)}
    servers.start("mlflow", SLEEP, url="http://127.0.0.1:1", env=variables, settings=settings)
    monkeypatch.setattr(servers, "start_prefect", refuse)
    try:
        with pytest.raises(ServiceError, match="starting on 1234"):
            servers.up(settings, project_root=ROOT)
        assert old.process() is None
    finally:
        assert servers.down(settings) == ["mlflow"]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Settings]:
    """The home of a running Prefect server and MLflow server."""
    settings = Settings(home=tmp_path_factory.mktemp("servers"))
    try:
        with pytest.MonkeyPatch.context() as patched:
            patched.setenv("PREFECT_HOME", str(settings.home_path / "prefect"))
            started = (servers.start_prefect(settings, free_port()), servers.start_mlflow(settings, free_port()))
        for server in started:
            servers.wait_until_healthy(server, settings)
        yield settings
    finally:
        servers.down(settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "path", "user"),
    [("prefect", "/block_documents/filter", ""), ("mlflow", "/api/2.0/mlflow/runs/search", "gwm:")],
)
def test_a_server_demands_its_password_and_its_own_origin(running: Settings, name: str, path: str, user: str) -> None:
    server = servers.records(running)[name]
    password = read_password(running)
    login = basic(user + password)
    with httpx.Client(base_url=server.url, trust_env=False, timeout=120) as client:
        answers = [client.post(path, json={}, headers=each) for each in (login, {}, basic("a:b"), login | FOREIGN)]
        answers.append(client.options(path, headers=FOREIGN | {"access-control-request-method": "POST"}))
    assert [each.status_code for each in answers] == [200, 401, 401, 403, 403]
    assert not any("access-control-allow-origin" in each.headers for each in answers)
    family = [server.process(), *server.process().children(recursive=True)]
    assert password not in str([each.cmdline() for each in family])
    assert password not in (servers.folder_of(running) / f"{name}.log").read_text()


@pytest.mark.slow
def test_a_foreign_page_gets_no_websocket(running: Settings) -> None:
    address = f"{servers.running_url('prefect', running).replace('http', 'ws')}/events/out"
    with pytest.raises(InvalidStatus, match="403"):
        connect(address, origin=FOREIGN["origin"], subprotocols=["prefect"], proxy=None, open_timeout=120)


@pytest.mark.minutes(cpu=1)
def test_both_pages_work_in_a_browser_under_another_host_name(running: Settings) -> None:
    password = read_password(running)
    found = servers.records(running)
    prefect, mlflow = (found[name].url.replace("127.0.0.1", "localhost") for name in ("prefect", "mlflow"))
    with chromium() as browser:
        for credentials in (None, {"username": "gwm", "password": password}):
            page = browser.new_context(http_credentials=credentials).new_page()
            page.set_default_timeout(180_000)
            page.route(re.compile(r"^https?://(?!localhost:)"), lambda route: route.abort())
            with page.expect_response(
                lambda got: got.ok and re.search("/api/flow_runs/|/ajax-api/", got.url) is not None
            ):
                page.goto(mlflow if credentials else prefect.removesuffix("/api"))
                if not credentials:
                    page.fill("input[type=password]", password)
                    page.press("input[type=password]", "Enter")


@pytest.mark.slow
def test_a_wrong_password_is_one_message(running: Settings) -> None:
    client = SyncPrefectClient(servers.running_url("prefect", running), auth_string="wrong")
    with pytest.raises(ServiceError, match=r"refused the password: run the `source` line"), tidy_refusals(), client:
        client.read_flows()


@pytest.mark.parametrize(("cause", "message"), [(StorageError("disk full"), "^disk full$"), (None, "with status 500")])
def test_a_failing_server_does_not_hide_the_error_of_the_flow(cause: Exception | None, message: str) -> None:
    request = httpx.Request("POST", "http://127.0.0.1:1/api")
    error = PrefectHTTPStatusError("failed", request=request, response=httpx.Response(500, request=request))
    error.__context__ = cause
    with pytest.raises(ServiceError, match=message), tidy_refusals():
        raise error


@pytest.mark.usefixtures("prefect_server")
def test_a_mistyped_argument_leaves_no_flow_run_but_a_failure_after_some_work_does(tmp_path: Path) -> None:
    @flow
    def work() -> None:
        worked.append(flow_run.id)
        ConsoleProgress("work")(1, 2)
        raise ConfigError("too late")

    def runs() -> set[str]:
        with get_client(sync_client=True) as client:
            return {str(run.id) for run in client.read_flow_runs(sort="START_TIME_DESC")}

    worked: list[str] = []
    before = runs()
    result = CliRunner().invoke(app, ["evaluate", "--benchmark", "davis61", "--root", str(tmp_path)])
    assert "no benchmark 'davis61'" in result.stderr
    with pytest.raises(ConfigError), tidy_refusals():
        work()
    assert runs() - before == set(worked)


def test_a_result_is_logged_with_one_fact_to_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    logged: list[str] = []
    monkeypatch.setattr("pipelines.runtime.progress.log_step", logged.append)
    monkeypatch.setattr("pipelines.runtime.progress._attach", lambda *_: None)
    publish_facts({"registered": "models:/gwm/1", "warning": None, "decision": "promoted"}, key="a", description="Done")
    assert logged == ["Done\nregistered: models:/gwm/1\ndecision: promoted"]


FLOW_WITH_RAY = """
import os
import ray
from prefect import flow
from prefect.client.orchestration import get_client
import pipelines.runtime
from tasks.compute.cluster import ray_session
from tasks.base.settings import Settings

@ray.remote
class Stubborn:
    def work(self, url):
        print(url, file=open(os.environ["READY"], "w"), flush=True)
        os.kill(os.getpid(), 19)  # stopped, it cannot notice that its node is gone

@flow
def train():
    with get_client(sync_client=True) as client, ray_session(Settings(ray_cpus=1)):
        assert len(client.read_flow_runs()) == 1
        actor = Stubborn.remote()
        ray.get(actor.work.remote(client.api_url))

train()
"""


@pytest.mark.slow
def test_the_servers_of_a_command_are_private_and_die_with_it(tmp_path: Path) -> None:
    ready = tmp_path / "ready"
    ready.touch()
    variables = {name: value for name, value in os.environ.items() if "_AUTH_" not in name}
    variables |= {"HOME": str(tmp_path), "PREFECT_HOME": str(tmp_path / "prefect"), "READY": str(ready)}
    variables["PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS"] = str(servers.START_SECONDS)
    command = psutil.Popen([sys.executable, "-c", FLOW_WITH_RAY], env=variables, cwd=ROOT)
    family = []
    try:
        while not (api := ready.read_text().strip()):
            assert command.poll() is None
            time.sleep(0.1)
        family = command.children(recursive=True)
        with httpx.Client(base_url=api, trust_env=False, timeout=120) as client:
            assert [client.post("flows/filter", headers=each).status_code for each in ({}, FOREIGN)] == [401, 403]
        sockets = [each for process in (command, *family) for each in process.net_connections()]
        addresses = {each.laddr.ip.removeprefix("::ffff:") for each in sockets if each.status == psutil.CONN_LISTEN}
        assert addresses == {"127.0.0.1"}
        (gcs,) = (process.environ() for process in family if process.name() == "gcs_server")
        assert (gcs["RAY_AUTH_MODE"], len(gcs["RAY_AUTH_TOKEN"])) == ("token", 64)
        assert not (tmp_path / ".ray/auth_token").exists()

        command.send_signal(signal.SIGKILL)
        deadline = time.monotonic() + 30
        while left := [process for process in family if is_running(process)]:
            assert time.monotonic() < deadline, left
            time.sleep(0.1)
    finally:
        for process in (command, *family):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        command.wait()
