"""The data behind ``gwm status``: servers, deployments, flow runs, champions and datasets. It starts nothing."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

from prefect.client.orchestration import SyncPrefectClient, get_client
from prefect.client.schemas.filters import FlowRunFilter
from prefect.client.schemas.objects import FlowRun, WorkerStatus
from prefect.client.schemas.sorting import DeploymentSort, FlowRunSort
from prefect.settings import PREFECT_API_URL, PREFECT_UI_URL

from pipelines.runtime.servers import running_url
from tasks.base.credentials import conceal, redact
from tasks.base.errors import GwmError
from tasks.base.settings import Settings
from tasks.dataset.catalog import list_versions
from tasks.dataset.rejections import read_rejected
from tasks.promotion.ledger import read_decisions
from tasks.registry.runs import open_run
from tasks.registry.versions import CHAMPION, RegisteredModel, list_models, warn_if_unsafe

MAX_RUNS = 8
"""Flow runs shown for each state, so that the output fits on one screen."""

FAILED_DAYS = 7
_OVERDUE = timedelta(minutes=1)  # a worker polls every ten seconds
RAY_DASHBOARD_PORT = 8265  # Ray's default

Row = dict[str, Any]


@dataclass(frozen=True, kw_only=True)
class Status:
    """The tables of ``gwm status``; each row maps column names to plain values."""

    servers: tuple[Row, ...]
    deployments: tuple[Row, ...]
    runs: tuple[Row, ...]
    champions: tuple[Row, ...]
    datasets: tuple[Row, ...]
    overdue: tuple[Row, ...]
    """The deployments whose next run should have started, each with the reason."""


def read_status(settings: Settings, datasets: Sequence[str] = ()) -> Status:
    """Query Prefect, MLflow and the datasets. An unreachable source yields a row that says so.

    Args:
        datasets: URIs to describe; by default those that the deployments use and the champions were trained on.
    """
    prefect, deployments, runs, overdue = _read_prefect()
    mlflow, champions = _champions(settings)
    deployed = [row["value"] for row in deployments if row["what"] == "dataset"]
    default = os.environ.get("GWM_DATASET") or str(settings.home_path / "dataset")
    used = [*(deployed or [default]), *(row["trained on"] for row in champions if row["trained on"])]
    return Status(
        servers=(prefect, mlflow, _ray(settings)),
        deployments=deployments,
        runs=runs,
        champions=champions,
        datasets=tuple(_dataset(uri) for uri in dict.fromkeys(datasets or used)),
        overdue=overdue,
    )


def _deployment_rows(client: SyncPrefectClient) -> tuple[Row, ...]:
    """Return the folders, datasets and presets that the deployments on a server use, with the deployments' names."""
    kinds = {"sources": "footage", "inputs": "footage", "dataset": "dataset", "out": "masks", "experiment": "preset"}
    users: dict[tuple[str, str], list[str]] = {}
    deployments = client.read_deployments(sort=DeploymentSort.NAME_ASC)
    for parameter, kind in kinds.items():
        for deployment in deployments:
            given = deployment.parameters.get(parameter) or []
            for value in given if isinstance(given, list) else [given]:
                users.setdefault((kind, str(value)), []).append(deployment.name)
    return tuple({"what": kind, "value": value, "used by": ", ".join(names)} for (kind, value), names in users.items())


def _read_prefect() -> tuple[Row, tuple[Row, ...], tuple[Row, ...], tuple[Row, ...]]:
    """Return the row of the Prefect server, and the rows of its deployments, flow runs and overdue schedules."""
    server = {"server": "Prefect", "state": "not running: gwm up starts it", "page": None}
    if PREFECT_API_URL.value() is None:
        return server, (), (), ()
    with get_client(sync_client=True) as client:
        if client.api_healthcheck() is not None:
            return {**server, "state": f"no answer from {PREFECT_API_URL.value()}"}, (), (), ()
        flows = {flow.id: flow.name for flow in client.read_flows()}
        waiting = _next(client)
        runs = [_run_row(run, flows[run.flow_id]) for run in _running_and_failed(client) + waiting[:MAX_RUNS]]
        due = datetime.now(UTC) - _OVERDUE
        late = [run for run in waiting if run.deployment_id and (run.next_scheduled_start_time or due) < due]
        server |= {"state": "running", "page": PREFECT_UI_URL.value()}
        return server, _deployment_rows(client), tuple(runs), tuple(_overdue_row(client, run) for run in late)


def _overdue_row(client: SyncPrefectClient, run: FlowRun) -> Row:
    return {
        "deployment": run.deployment_id and client.read_deployment(run.deployment_id).name,
        "due since": _time(run.next_scheduled_start_time),
        "why": _obstacle(client, run),
    }


def _obstacle(client: SyncPrefectClient, run: FlowRun) -> str:
    """Return what keeps a run that is due from starting, and what to do about it."""
    if run.work_pool_name is None or run.work_queue_id is None:
        return "it has no work pool: start the process that serves it"
    pool = client.read_work_pool(run.work_pool_name)
    queue = client.read_work_queue(run.work_queue_id)
    if pool.is_paused:
        return f"its work pool is paused: prefect work-pool resume {pool.name}"
    if queue.is_paused:
        return f"its work queue is paused: prefect work-queue resume {queue.name} --pool {pool.name}"
    if not any(worker.status == WorkerStatus.ONLINE for worker in client.read_workers_for_work_pool(pool.name)):
        return "no worker is online: run gwm up, or restart the worker's container"
    active = client.read_flow_runs(flow_run_filter=_in_state("RUNNING", "PENDING"))
    in_queue = [each for each in active if each.work_queue_id == queue.id]
    in_pool = [each for each in active if each.work_pool_name == pool.name]
    for holders, limit in ((in_queue, queue.concurrency_limit), (in_pool, pool.concurrency_limit)):
        if holders and limit is not None and len(holders) >= limit:
            since = holders[0].start_time or holders[0].updated
            state = f"{holders[0].state_name} since {_time(since)}".lower()
            return f"it waits for {holders[0].name}, {state}: to end that run, prefect flow-run cancel {holders[0].id}"
    return "the worker has not taken it: see the worker's log"


def _running_and_failed(client: SyncPrefectClient) -> list[FlowRun]:
    running = _in_state("RUNNING", "PENDING", "CANCELLING", "PAUSED")
    failed = _in_state("FAILED", "CRASHED", end_time={"after_": datetime.now(UTC) - timedelta(days=FAILED_DAYS)})
    return [
        *client.read_flow_runs(flow_run_filter=running, sort=FlowRunSort.START_TIME_DESC, limit=MAX_RUNS),
        *client.read_flow_runs(flow_run_filter=failed, sort=FlowRunSort.END_TIME_DESC, limit=MAX_RUNS),
    ]


def _next(client: SyncPrefectClient) -> list[FlowRun]:
    """Return the next scheduled run of each deployment."""
    found = client.read_flow_runs(flow_run_filter=_in_state("SCHEDULED"), sort=FlowRunSort.EXPECTED_START_TIME_ASC)
    return list({run.deployment_id: run for run in reversed(found)}.values())[::-1]


def _in_state(*types: str, **conditions: Any) -> FlowRunFilter:
    return FlowRunFilter.model_validate({"state": {"type": {"any_": types}}, **conditions})


def _run_row(run: FlowRun, flow: str) -> Row:
    message = redact((run.state.message if run.state else None) or "")  # before it is truncated
    return {
        "flow": flow,
        "state": (run.state_name or "").lower(),
        "time": _time(run.end_time or run.start_time or run.expected_start_time),
        "run": run.name,
        "message": message.splitlines()[0][:120] if message else None,
    }


def _champions(settings: Settings) -> tuple[Row, tuple[Row, ...]]:
    """Return the row of MLflow, and one for each model that has a champion."""
    page = settings.mlflow_tracking_uri or running_url("mlflow", settings)
    server = {"server": "MLflow", "state": "running" if page else "embedded; gwm up starts its UI", "page": page}
    try:
        champions = [model for model in list_models(settings) if CHAMPION in model.aliases]
        return server, tuple(_champion_row(model, settings) for model in champions)
    except GwmError as error:
        return {**server, "state": str(error)}, ()


def _champion_row(model: RegisteredModel, settings: Settings) -> Row:
    warn_if_unsafe(model.reference, model.artifact_uri, settings)
    tags = open_run(settings, model.run_id).tags() if model.run_id else {}
    decisions = read_decisions(model.name, settings)  # newest first
    promotions = [record for record in decisions if record.promoted and record.kind != "cameras"]
    last = next((record for record in promotions if record.challenger == model.reference), None)
    return {
        "champion": model.reference,
        "since": last and _time(last.time),
        "why": last.reason if last else "no decision is recorded",
        "trained on": tags.get("gwm.dataset_uri"),
        "version": tags.get("gwm.dataset_version"),
    }


def _ray(settings: Settings) -> Row:
    if settings.ray_address is None:
        return {"server": "Ray", "state": "each command starts its own", "page": None}
    address = settings.ray_address if "://" in settings.ray_address else f"ray://{settings.ray_address}"
    host = urlsplit(conceal(address)).hostname
    page = f"http://{host}:{RAY_DASHBOARD_PORT}"
    return {"server": "Ray", "state": f"cluster at {settings.ray_address}", "page": page}


def _dataset(uri: str) -> Row:
    row: Row = dict.fromkeys(("dataset", "version", "time", "videos", "frames", "rejected", "problem"))
    try:
        newest = list_versions(uri)[-1]
        rejected = len(read_rejected(uri))
    except GwmError as error:
        return {**row, "dataset": uri, "problem": str(error)}
    return {
        **row,
        "dataset": uri,
        "version": newest.version,
        "time": _time(newest.time),
        "videos": newest.num_videos,
        "frames": newest.num_frames,
        "rejected": rejected,
    }


def _time(time: datetime | None) -> str | None:
    return None if time is None else time.astimezone(UTC).strftime("%Y-%m-%d %H:%M")
