"""Operates the servers and deployments of ``gwm up`` for the benchmark ``month``, as a user does in Prefect's UI."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from typing import Any

from prefect.client.orchestration import SyncPrefectClient
from prefect.client.schemas.actions import DeploymentUpdate
from prefect.client.schemas.objects import FlowRun, StateType
from prefect.client.schemas.responses import DeploymentResponse
from prefect.client.schemas.schedules import CronSchedule

from benchmarks.scoreboard.cache import ROOT
from pipelines.runtime import servers
from pipelines.runtime.password import password_file
from tasks.base.settings import Settings

INGEST = "ingest-footage"
RETRAIN = "retrain-on-new-footage"
MASKS = "segment-dataset"

_POLL_SECONDS = 1.0
_SCHEDULER_SECONDS = 5  # between two looks for new schedules; Prefect's default is a minute
_LEAD = timedelta(seconds=4 * _SCHEDULER_SECONDS)
_MAX_DELAY = timedelta(minutes=5)  # of a run on an idle worker


class Installation:
    """The servers of one GWM_HOME, on free ports. They run inside the ``with`` block."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        os.environ["PREFECT_SERVER_SERVICES_SCHEDULER_LOOP_SECONDS"] = str(_SCHEDULER_SECONDS)
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            self._ports = {"prefect_port": first.getsockname()[1], "mlflow_port": second.getsockname()[1]}

    def __enter__(self) -> Installation:
        with ExitStack() as stack:
            stack.callback(servers.down, self._settings)
            api, _ = servers.up(self._settings, project_root=ROOT, **self._ports)
            password = password_file(self._settings).read_text()
            self._client = stack.enter_context(SyncPrefectClient(api, auth_string=password))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._stack.close()

    def edit(self, name: str, parameters: Mapping[str, Any]) -> None:
        """Change parameters of a deployment."""
        deployment = self._deployment(name)
        self._client.update_deployment(deployment.id, DeploymentUpdate(parameters=deployment.parameters | parameters))

    def switch_off(self, name: str) -> None:
        """Pause the schedules and triggers of a deployment."""
        deployment = self._deployment(name)
        for schedule in deployment.schedules:
            self._client.update_deployment_schedule(deployment.id, schedule.id, active=False)
        for automation in self._client.read_automations():
            if automation.name.startswith(f"{name}__"):
                self._client.pause_automation(automation.id)

    def run_by_schedule(self, name: str, restarts_when: Callable[[FlowRun], bool] | None = None) -> None:
        """Move a deployment's daily schedule to the next minutes, and wait for its run and for those that it triggers.

        With ``restarts_when``, the servers are restarted once a run meets that condition, and the schedule fires again.
        """
        began = datetime.now(UTC)
        if restarts_when:
            due = self._move_schedule(name)
            self._wait(lambda runs: any(map(restarts_when, runs)), due, since=began)
            self._restart()
            began = datetime.now(UTC)
        due = self._move_schedule(name)
        self._wait(lambda runs: all(run.state and run.state.is_final() for run in runs), due, since=began)
        failed = [f"{run.name}: {run.state}" for run in self._runs(began) if run.state_type != StateType.COMPLETED]
        assert not failed, failed

    def _move_schedule(self, name: str) -> datetime:
        due = (datetime.now(UTC) + _LEAD).replace(second=0, microsecond=0) + timedelta(minutes=1)
        deployment = self._deployment(name)
        cron = CronSchedule(cron=f"{due.minute} {due.hour} * * *", timezone="UTC")
        self._client.update_deployment_schedule(deployment.id, deployment.schedules[0].id, schedule=cron)
        return due

    def _wait(self, is_done: Callable[[list[FlowRun]], bool], due: datetime, since: datetime) -> None:
        """Poll until the run for ``due`` exists and the runs meet a condition. Fails if the schedule has stopped."""
        active_at = due
        while True:
            runs = self._runs(since)
            if any(run.expected_start_time == due for run in runs) and is_done(runs):
                return
            if any(run.state_type == StateType.RUNNING for run in runs):
                active_at = max(due, datetime.now(UTC))
            assert datetime.now(UTC) < active_at + _MAX_DELAY, [(run.name, run.state_name) for run in runs]
            time.sleep(_POLL_SECONDS)

    def _runs(self, since: datetime) -> list[FlowRun]:
        """Return the runs of deployments that have become due since a time or are about to, and all running ones.

        An ingest's event can start a retraining before the schedule does, whose run then waits in the queue.
        """
        until = datetime.now(UTC) + _LEAD
        return [
            run
            for run in self._client.read_flow_runs()
            if run.deployment_id and run.expected_start_time
            if since <= run.expected_start_time <= until or run.state_type == StateType.RUNNING
        ]

    def _restart(self) -> None:
        before = self._edits()
        servers.down(self._settings)
        servers.up(self._settings, project_root=ROOT, **self._ports)
        assert self._edits() == before

    def _edits(self) -> dict[str, Any]:
        """Return all that a user can set."""
        return {each.name: each.enabled for each in self._client.read_automations()} | {
            each.name: (each.parameters, each.job_variables, [(own.active, own.schedule) for own in each.schedules])
            for each in self._client.read_deployments()
        }

    def _deployment(self, name: str) -> DeploymentResponse:
        return next(each for each in self._client.read_deployments() if each.name == name)
