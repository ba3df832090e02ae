"""A real PostgreSQL is stopped and started under Prefect's and MLflow's servers, while their clients work and end."""

import os
import sys
import time
from contextlib import ExitStack, contextmanager

import psutil
import pytest
from prefect.client.orchestration import SyncPrefectClient

from pipelines.runtime import deploy, servers
from pipelines.runtime.environment import environment_defaults, load_settings
from tasks.registry.runs import mlflow_client
from tasks.training.driver.train import train
from tasks.training.state import mlflow
from tests import postgres
from tests.architecture import ROOT
from tests.pipelines.test_deployments import DEPLOYMENTS
from tests.pipelines.test_servers import free_port, log_in
from tests.startup import python_path
from tests.tasks.support.training_data import local_settings, tiny_experiment, write_dataset
from tests.tasks.training.test_train import curves
from tests.test_infra import COMPOSE

WAITING_FLOW = """
import time
from pathlib import Path
from prefect import flow

@flow
def wait(file: str):
    Path(file + ".started").touch()
    while not Path(file).exists():
        time.sleep(0.1)
"""


def wait_for(condition):
    deadline = time.monotonic() + servers.START_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.2)


@contextmanager
def process(module, *arguments, **variables):
    environment = environment_defaults(load_settings()) | dict(os.environ) | variables
    environment |= {"PYTHONPATH": python_path(ROOT), "PGPASSWORD": "gwm"}
    started = psutil.Popen([sys.executable, "-m", f"pipelines.runtime.{module}", *arguments], env=environment)
    try:
        yield started
    finally:
        for each in [*started.children(recursive=True), started] if started.poll() is None else []:
            each.kill()
        started.wait()


@pytest.mark.minutes(cpu=1)
def test_flows_and_their_worker_outlast_it(tmp_path, monkeypatch):
    password = log_in(load_settings(), monkeypatch)
    port = free_port()
    api = f"http://127.0.0.1:{free_port()}/api"
    (tmp_path / "waiting.py").write_text(WAITING_FLOW)
    own = {"PREFECT_HOME": str(tmp_path / "prefect"), "PREFECT_API_URL": api}
    of_worker = {
        k: v for k, v in COMPOSE["services"]["worker"]["environment"].items() if k.startswith("PREFECT_CLIENT")
    }
    impatient = {"PREFECT_WORKER_QUERY_SECONDS": "0.2"}  # without retries, it then gives up within seconds
    with ExitStack() as stack, ExitStack() as database:
        database.enter_context(postgres.running(tmp_path / "data", port))
        options = (f"--postgres=gwm@127.0.0.1:{port}", f"--port={api.split(':')[2][:-4]}", "--no-ui")
        stack.enter_context(process("start_server", "prefect", *options, **own))
        wait_for(lambda: servers.answer(f"{api}/ready"))
        client = stack.enter_context(SyncPrefectClient(api, auth_string=password))
        deploy.create_pool(client)
        deployment = client.create_deployment(
            client.create_flow_from_name("wait"),
            "wait",
            entrypoint="waiting.py:wait",
            pull_steps=[{"prefect.deployments.steps.set_working_directory": {"directory": str(tmp_path)}}],
            work_pool_name=servers.WORK_POOL,
            job_variables=DEPLOYMENTS["verify-dataset"]["work_pool"]["job_variables"],
        )
        files = [tmp_path / "during", tmp_path / "after"]
        runs = [client.create_flow_run_from_deployment(deployment, parameters={"file": str(each)}) for each in files]
        worker = stack.enter_context(process("start_worker", "test", **own, **of_worker, **impatient))
        wait_for(lambda: all(each.with_suffix(".started").exists() for each in files))

        database.close()
        assert servers.answer(f"{api}/ready") is None
        files[0].touch()
        with pytest.raises(psutil.TimeoutExpired):
            worker.wait(20)

        database.enter_context(postgres.running(tmp_path / "data", port))
        wait_for(lambda: servers.answer(f"{api}/ready"))
        files[1].touch()
        wait_for(lambda: all(client.read_flow_run(run.id).state.is_final() for run in runs))
        assert [client.read_flow_run(run.id).state_name for run in runs] == ["Completed", "Completed"]
        assert worker.poll() is None


@pytest.mark.minutes(cpu=1)
def test_a_training_outlasts_it_and_mlflow_has_all_of_it_in_the_end(tmp_path, monkeypatch):
    monkeypatch.setattr(mlflow, "RETRY_FOR_SECONDS", servers.START_SECONDS)  # for a busy machine
    log_in(load_settings(), monkeypatch)
    port = free_port()
    url = f"http://127.0.0.1:{free_port()}"
    settings = local_settings(tmp_path / "home").model_copy(update={"mlflow_tracking_uri": url})
    options = (f"--postgres=gwm@127.0.0.1:{port}", f"--port={url.rpartition(':')[2]}", "--workers=1")
    artifacts = f"--artifacts-destination={tmp_path / 'artifacts'}"
    with ExitStack() as stack, ExitStack() as database:
        database.enter_context(postgres.running(tmp_path / "data", port))
        stack.enter_context(
            process("start_server", "mlflow", *options, artifacts, MLFLOW_SERVER_ENABLE_JOB_EXECUTION="false")
        )
        wait_for(lambda: servers.answer(f"{url}/health"))

        def stop_and_start(progress):
            if progress.step == 2:
                database.close()
            if progress.step == 10:
                database.enter_context(postgres.running(tmp_path / "data", port))

        result = train(
            tiny_experiment(), write_dataset(tmp_path / "dataset"), None, settings, on_progress=stop_and_start
        )
        assert result.unsent is None
        assert [step for step, _ in curves(settings, result.run_id)["train/loss"]] == [2, 4, 6, 8, 10, 12]
        assert mlflow_client(settings).get_run(result.run_id).info.status == "FINISHED"
