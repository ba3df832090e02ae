"""A restart keeps the user's settings, and leaves no flow run that blocks a schedule."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from functools import partial
from uuid import uuid4

import pytest
from prefect.blocks.system import Secret
from prefect.client.orchestration import get_client
from prefect.client.schemas.actions import DeploymentUpdate, WorkPoolUpdate
from prefect.client.schemas.schedules import CronSchedule
from prefect.states import Pending, Running, Scheduled

from pipelines.runtime import deploy, start_worker
from pipelines.runtime.edits import clear_secrets, former_defaults, parse_entry, with_edits
from pipelines.runtime.environment import load_settings
from pipelines.runtime.servers import WORK_POOL
from pipelines.runtime.status import read_status
from pipelines.runtime.upgrade import upgraded_defaults, upgraded_parameters
from tests.architecture import ROOT
from tests.pipelines.test_deployments import DEPLOYMENTS

SECRET = "{{ prefect.blocks.secret.s3-key }}"


@pytest.mark.parametrize(
    ("former", "present", "new", "merged"),
    [
        ({"a": 1, "b": 1}, {"a": 1, "b": 5}, {"a": 2, "b": 2}, {"a": 2, "b": 5}),
        ({"a": 1, "b": 1}, {"a": 1}, {"a": 1, "b": 1, "c": 1}, {"a": 1, "c": 1}),
        ({"a": 1, "b": 1}, {"a": 1, "b": 5, "c": 5}, {}, {"b": 5, "c": 5}),
        ({"a": {"b": 1}}, {"a": {"b": 1, "c": None}}, {"a": {"b": 2}}, {"a": {"b": 2, "c": None}}),
        ({"a": {"b": 1}}, {"a": None}, {"a": {"b": 2}}, {"a": None}),
    ],
)
def test_new_defaults_replace_only_what_was_not_edited(former, present, new, merged):
    assert with_edits(former, present, new) == merged


def test_the_flat_parameters_of_a_stored_ingest_join_their_groups():
    stored = {"dataset": "d", "recipe": {"excerpts": True}, "fps": 5, "gaps": None, "prune": True}
    grouped = {"dataset": "d", "recipe": {"excerpts": True, "fps": 5}, "policy": {"prune": True}}
    assert upgraded_parameters("ingest-footage", stored) == upgraded_parameters("ingest-footage", grouped) == grouped
    assert upgraded_parameters("evaluate-model", {"candidates": True, "crf": "gwm"}) == {"crf": "gwm"}


def test_a_deployment_of_an_earlier_release_loses_its_defaults_and_keeps_its_edits():
    present = {
        "parameters": {
            "dataset": "/old",
            "recipe": {"keep_recipe": True, "keyframes": True},
            "prune": True,
            "retry": [],
        },
        "work_queue_name": "default",
    }
    recipe = {"keep_recipe": True, "excerpts": True}
    new = {"parameters": {"dataset": "/new", "recipe": recipe}, "work_queue_name": "ingest"}
    assert with_edits(former_defaults(DEPLOYMENTS["ingest-footage"], present), present, new) == {
        "parameters": {"dataset": "/new", "recipe": recipe, "prune": True},
        "work_queue_name": "ingest",
    }


@pytest.fixture
def client(prefect_server, monkeypatch):
    """Deployments are removed afterwards, with their runs, because other tests look at what is due."""
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("GWM_DATASET", "/data/birds")
    with get_client(sync_client=True) as client:
        deploy.create_pool(client)
        yield client
        for each in client.read_deployments():
            if each.name in DEPLOYMENTS:
                client.delete_deployment(each.id)
                for run in client.read_flow_runs():
                    if run.flow_id == each.flow_id and run.work_pool_name:
                        client.delete_flow_run(run.id)


def test_every_shipped_entry_keeps_edits():
    assert all(parse_entry(each, deploy.default_variables(load_settings())) for each in DEPLOYMENTS.values())


@pytest.mark.usefixtures("prefect_server")
def test_schedules_follow_the_file_where_they_were_not_edited(client):
    def schedules():
        return {each.slug: (each.active, each.schedule.cron) for each in read().schedules}

    read = partial(client.read_deployment_by_name, "ingest-footage/ingest-footage")
    template = DEPLOYMENTS["ingest-footage"] | {"work_pool": {"name": WORK_POOL}}
    deploy.deploy_flows(client, [template])
    client.update_deployment_schedule(read().id, read().schedules[0].id, active=False)
    changed = template["schedules"][0] | {"cron": "0 1 1 1 *"}
    deploy.deploy_flows(client, [template | {"schedules": [changed, {"cron": "0 2 1 1 *", "slug": "own"}]}])
    assert schedules() == {"six-hourly": (False, "0 1 1 1 *"), "own": (True, "0 2 1 1 *")}
    deploy.deploy_flows(client, [template | {"schedules": [changed]}])
    assert schedules() == {"six-hourly": (False, "0 1 1 1 *")}


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_an_entry_with_keys_and_variables_of_the_user_is_deployed_whole(client, monkeypatch):
    monkeypatch.setenv("PREFECT_API_URL", str(client.api_url))
    monkeypatch.setenv("SITE", "north")
    ingest = DEPLOYMENTS["ingest-footage"] | {"tags": ["birds"], "schedules": [{"interval": 86400, "active": False}]}
    verify = DEPLOYMENTS["verify-dataset"] | {"parameters": {"dataset": "{{ $GWM_DATASET }}/{{ $SITE }}"}}
    assert deploy.deploy_flows(client, [ingest, verify])[-1].startswith(
        "ingest-footage, verify-dataset: deployed by `prefect deploy`"
    )
    found = {each.name: each for each in client.read_deployments()}
    assert found["ingest-footage"].tags == ["birds"]
    assert [each.schedule.interval for each in found["ingest-footage"].schedules] == [timedelta(days=1)]
    assert found["verify-dataset"].parameters == {"dataset": "/data/birds/north"}


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_a_secret_stays_a_reference_and_one_in_clear_text_is_reported(client, monkeypatch):
    def stored():
        deployments = client.read_deployments()
        assert "hunter2hunter2" not in str([each.model_dump() for each in deployments])
        return {each.job_variables["env"]["AWS_SECRET_ACCESS_KEY"] for each in deployments if each.name in names}

    monkeypatch.setenv("PREFECT_API_URL", str(client.api_url))
    Secret(value="hunter2hunter2").save("s3-key", overwrite=True)
    pool = {"name": WORK_POOL, "job_variables": {"env": {"AWS_SECRET_ACCESS_KEY": SECRET}}}
    names = ("verify-dataset", "export-dataset")
    plain, tagged = (DEPLOYMENTS[name] | {"work_pool": pool} for name in names)
    assert len(deploy.deploy_flows(client, [plain, tagged | {"tags": ["birds"]}])) == 2
    assert stored() == {SECRET}

    (old,) = (each for each in client.read_deployments() if each.name == names[0])
    as_resolved = {"env": {"AWS_SECRET_ACCESS_KEY": "rotated since"}}
    client.update_deployment(old.id, DeploymentUpdate(job_variables=as_resolved, description="without a record"))
    (warning,) = deploy.deploy_flows(client, [plain])[1:]
    assert warning.startswith("verify-dataset has stored the secret job_variables.env.AWS_SECRET_ACCESS_KEY in clear")
    assert stored() == {SECRET}


def test_a_secret_is_known_by_its_name_or_its_value():
    variables = {"HF_TOKEN": "a", "OWN": "x-hunter2hunter2", "PGPASSWORD": SECRET, "RAY_AUTH_TOKEN_PATH": "/token"}
    assert list(clear_secrets({"env": variables}, ["hunter2hunter2", "token"])) == ["env.HF_TOKEN", "env.OWN"]


def test_a_worker_notices_that_its_ray_node_is_gone():
    with ThreadPoolExecutor() as threads:
        with socket.create_server(("127.0.0.1", 0)) as agent:
            waiting = threads.submit(start_worker._wait_until_closed, agent.getsockname(), 0.001)
            for _ in range(2 * start_worker._MAX_REFUSED):
                agent.accept()[0].close()
            assert not waiting.done()
        waiting.result(60)


@pytest.mark.usefixtures("prefect_server")
def test_edits_and_variables_outlast_a_restart_and_new_defaults_arrive(client, monkeypatch):
    templates = deepcopy([DEPLOYMENTS["segment-dataset"], DEPLOYMENTS["segment-new-footage"]])
    read = partial(client.read_deployment_by_name, "segment-dataset/segment-dataset")
    read_files = partial(client.read_deployment_by_name, "segment-footage/segment-new-footage")
    assert len(deploy.deploy_flows(client, templates)) == 1
    masks = read()
    parameters = masks.parameters | {"model": "models:/gwm@champion"}
    variables = {"env": masks.job_variables["env"] | {"AWS_SECRET_ACCESS_KEY": SECRET}}
    client.update_deployment(masks.id, DeploymentUpdate(parameters=parameters, job_variables=variables, paused=True))
    client.delete_deployment_schedule(masks.id, masks.schedules[0].id)
    files = read_files()
    assert not files.schedules[0].active
    client.update_deployment_schedule(files.id, files.schedules[0].id, True, CronSchedule(cron="0 3 1 1 *"))
    client.pause_automation(client.read_automations_by_name("segment-dataset__automation_1")[0].id)
    template = client.read_work_pool(WORK_POOL).base_job_template
    template["variables"]["properties"]["env"]["default"] = {"AWS_REGION": "north"}
    client.update_work_pool(WORK_POOL, WorkPoolUpdate(base_job_template=template))

    monkeypatch.delenv("GWM_DATASET")
    edited_at = read().updated
    deploy.create_pool(client)
    assert deploy.deploy_flows(client, templates)[1:] == [
        "segment-dataset keeps your edit of parameters.model",
        "segment-dataset keeps your edit of job_variables.env.AWS_SECRET_ACCESS_KEY",
    ]
    assert (read().updated, read().parameters["dataset"]) == (edited_at, "/data/birds")

    monkeypatch.setenv("GWM_DATASET", "/data/owls")
    templates[0]["parameters"]["redo"] = False
    templates[0]["triggers"][0]["expect"] = ["dataset.changed"]
    deploy.deploy_flows(client, templates)
    assert read().parameters == parameters | {"dataset": "/data/owls", "redo": False}
    assert (read().job_variables, read().paused, read().schedules) == (variables, True, [])
    assert read().work_queue_name == "segment"
    assert [(each.active, each.schedule.cron) for each in read_files().schedules] == [(True, "0 3 1 1 *")]
    (trigger,) = client.read_automations_by_name("segment-dataset__automation_1")
    assert (trigger.enabled, trigger.trigger.expect) == (False, {"dataset.changed"})
    assert client.read_work_pool(WORK_POOL).base_job_template == template


def ingest_run(client, state, worker=None):
    deployment = client.read_deployment_by_name("ingest-footage/ingest-footage")
    run = client.create_flow_run_from_deployment(deployment.id, state=state)
    if worker:
        client.update_flow_run_labels(run.id, {"prefect.worker.name": worker})
    return run


@pytest.mark.usefixtures("prefect_server")
def test_a_worker_crashes_the_runs_that_have_no_process(client, monkeypatch):
    def states():
        return [client.read_flow_run(run.id).state_name for run in runs]

    deploy.deploy_flows(client, [DEPLOYMENTS["ingest-footage"]])
    owners = [(Pending, None), (Pending, "me"), (Running, "me"), (Running, "me"), (Pending, "you"), (Running, "you")]
    runs = [ingest_run(client, state(), worker) for state, worker in owners]
    environment = {**os.environ, "PREFECT__FLOW_RUN_ID": str(runs[3].id)}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, env=environment):
        start_worker._crash_runs(start_worker._never_started, "")
        assert "Crashed" not in states()
        start_worker._crash_runs(partial(start_worker._was_taken_by, "me"), "")
    assert states() == ["Crashed", "Crashed", "Crashed", "Running", "Pending", "Running"]
    monkeypatch.setattr(start_worker, "_MAX_PENDING", timedelta(0))
    start_worker._crash_runs(start_worker._never_started, "")
    assert states()[3:] == ["Running", "Crashed", "Running"]


@pytest.mark.usefixtures("prefect_server")
def test_status_says_why_a_schedule_is_overdue(client):
    def reasons():
        return [row["why"] for row in read_status(load_settings()).overdue if row["deployment"] == "ingest-footage"]

    deploy.deploy_flows(client, [DEPLOYMENTS["ingest-footage"]])
    ingest_run(client, Scheduled())
    assert reasons() == []
    late = ingest_run(client, Scheduled(scheduled_time=datetime.now(UTC) - timedelta(hours=7)))
    assert reasons()[0].startswith("no worker is online")
    client.send_worker_heartbeat(WORK_POOL, str(uuid4()))
    holder = ingest_run(client, Pending())
    assert reasons()[0].startswith(f"it waits for {holder.name}, pending since ")
    client.update_work_queue(late.work_queue_id, is_paused=True)
    found = reasons()
    client.update_work_queue(late.work_queue_id, is_paused=False)
    assert found == ["its work queue is paused: prefect work-queue resume ingest --pool local-process"]


COLLECTED_WHILE_WAITING = """
import asyncio, gc, sys, time
from sqlalchemy import exc, text
from sqlalchemy.ext.asyncio import create_async_engine
from pipelines.runtime.start_server import _close_failed_cursors

async def main():
    engine = create_async_engine(f"sqlite+aiosqlite:///{sys.argv[1]}", connect_args={"timeout": 3})
    async with engine.connect() as first, engine.connect() as second:
        await first.execute(text("create table t (a unique)"))
        try:
            await first.execute(text("insert into t values (1), (1)"))
        except exc.IntegrityError:
            await first.rollback()
        await second.execute(text("insert into t values (2)"))
        waiting = asyncio.create_task(first.execute(text("insert into t values (3)")))
        await asyncio.sleep(0.2)
        gc.collect()
        await second.commit()
        await waiting
    await engine.dispose()

gc.disable()
if sys.argv[2] == "True":
    _close_failed_cursors()
asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_closed", [True, False])
def test_the_cursor_of_a_failed_statement_does_not_stall_the_server(tmp_path, is_closed):
    """Once SQLAlchemy closes it, the second case fails, and ``_close_failed_cursors`` can go."""
    script = COLLECTED_WHILE_WAITING.replace('"timeout": 3', '"timeout": 30') if is_closed else COLLECTED_WHILE_WAITING
    command = [sys.executable, "-c", script, tmp_path / "db", str(is_closed)]
    finished = subprocess.run(command, capture_output=True, text=True, check=False, cwd=ROOT)
    assert (finished.returncode == 0, "database is locked" in finished.stderr) == (is_closed, not is_closed)


def test_a_record_of_slugs_keeps_an_edited_schedule_and_does_not_restore_a_deleted_one():
    record = upgraded_defaults({"schedules": ["a", "b"]})
    present = {"a": {"cron": "own"}}
    assert with_edits(record["schedules"], present, {"a": {"cron": "new"}, "b": {"cron": "new"}}) == present
