"""Runs the flow ``retrain-on-new-footage`` on a Prefect schedule of 20 seconds, for the benchmark ``month``."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Literal

import psutil
from prefect.client.orchestration import SyncPrefectClient
from prefect.client.schemas.filters import (
    ArtifactFilter,
    ArtifactFilterKey,
    FlowRunFilter,
    FlowRunFilterEndTime,
    FlowRunFilterState,
    FlowRunFilterStateType,
)
from prefect.client.schemas.objects import ConcurrencyLimitConfig, ConcurrencyLimitStrategy, StateType

from pipelines.runtime import load_settings, prepare_environment, servers
from tasks.settings import Settings

SECONDS_OF_A_NIGHT = 20
POLL_SECONDS = 0.5

Stage = Literal["ingesting", "training", "deciding"]
STAGES: tuple[Stage, ...] = ("ingesting", "training", "deciding")


def serve(model: str, experiment: str, overrides: list[str]) -> None:
    """Retrain whenever the schedule says so, unless the run before is still working; never returns."""
    prepare_environment(load_settings())
    from prefect import flow  # reads its environment when it is imported

    @flow
    def night(model: str, experiment: str, overrides: list[str], anew: bool = False) -> None:
        from pipelines.retrain import retrain_on_new_footage

        footage = os.environ["GWM_FOOTAGE"]
        dataset = os.environ["GWM_DATASET"]
        retrain_on_new_footage([footage], dataset, model, experiment, overrides, anew, force=anew, allow_empty=True)

    night.serve(
        interval=SECONDS_OF_A_NIGHT,
        global_limit=ConcurrencyLimitConfig(limit=1, collision_strategy=ConcurrencyLimitStrategy.CANCEL_NEW),
        parameters={"model": model, "experiment": experiment, "overrides": overrides},
    )


def start(settings: Settings, model: str, experiment: str, overrides: Sequence[str]) -> str:
    """Start the Prefect server and a process running ``serve``; return the server's URL. ``servers.down`` ends both."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        free_port = int(probe.getsockname()[1])
    prefect = servers.start_prefect(settings, free_port)
    servers.wait_until_healthy(prefect, settings)
    command = servers.module("benchmarks.schedule", model, experiment, *overrides)
    env = {"PREFECT_API_URL": prefect.url, "PREFECT_RUNNER_POLL_FREQUENCY": "2"}
    servers.start("worker", command, url=prefect.url, env=env, settings=settings)
    return prefect.url


class Schedule:
    """Observes scheduled runs through Prefect's client and the files that they write."""

    def __init__(self, settings: Settings, dataset: Path, client: SyncPrefectClient) -> None:
        self._settings = settings
        self._dataset = dataset
        self._client = client

    def next_result(self, killed_at: Stage | None) -> dict[str, Any]:
        """Return the result of the next successful run, after killing one run at stage ``killed_at``, if given."""
        began = datetime.now(UTC)
        before = self._marks()
        was_killed = False
        used = {"memory_mb": 0.0, "open_files": 0}
        while (result := self._result_since(began)) is None:
            for process in self._working():
                with contextlib.suppress(psutil.NoSuchProcess):
                    used["memory_mb"] = max(used["memory_mb"], process.memory_info().rss / 2**20)
                    used["open_files"] = max(used["open_files"], process.num_fds())
            if killed_at and not was_killed and self._marks()[killed_at] > before[killed_at]:
                was_killed = self._kill()
            time.sleep(POLL_SECONDS)
        return {**result, **used, "seconds": (datetime.now(UTC) - began).total_seconds(), "was_killed": was_killed}

    def train_anew(self, overrides: Sequence[str]) -> dict[str, Any]:
        """Force a training from scratch with other settings, and return its result."""
        began = datetime.now(UTC)
        deployment = self._client.read_deployment_by_name("night/night")
        parameters = {**deployment.parameters, "overrides": [*deployment.parameters["overrides"], *overrides]}
        while True:  # the run is cancelled if it coincides with a scheduled one
            run = self._client.create_flow_run_from_deployment(deployment.id, parameters={**parameters, "anew": True})
            while not (state := self._client.read_flow_run(run.id).state) or not state.is_final():
                time.sleep(POLL_SECONDS)
            if state.is_completed():
                result = self._result_since(began, may_be_idle=False)
                assert result, "a run that was forced to train decided nothing"
                return result

    def _result_since(self, began: datetime, *, may_be_idle: bool = True) -> dict[str, Any] | None:
        """Return a run's result; a run that began earlier counts if it ingested the new footage."""
        since = FlowRunFilterEndTime.model_validate({"after_": began})
        failed = FlowRunFilterState(type=FlowRunFilterStateType(any_=[StateType.FAILED]))
        for run in self._client.read_flow_runs(flow_run_filter=FlowRunFilter(end_time=since, state=failed)):
            raise AssertionError(f"{run.name} failed: {run.state}")
        tables = self._client.read_artifacts(
            artifact_filter=ArtifactFilter(key=ArtifactFilterKey(any_=["retraining"])),
            flow_run_filter=FlowRunFilter(end_time=since),
        )
        for table in tables:
            told = {row["what"]: row["value"] for row in json.loads(str(table.data))}
            is_late = self._client.read_flow_run(table.flow_run_id).start_time > began
            if told["outcome"] != "nothing new" or (may_be_idle and is_late):
                return told
        return None

    def _working(self) -> list[psutil.Process]:
        """Return the processes of flow runs."""
        worker = servers.records(self._settings)["worker"].process()
        assert worker, "the worker has ended"
        return worker.children()

    def _kill(self) -> bool:
        """Kill a flow run and its children, simulating a lost node; return whether there was one."""
        working = self._working()
        for process in [each for run in working for each in (*run.children(recursive=True), run)]:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        return bool(working)

    def _marks(self) -> dict[Stage, int]:
        """Count the files that appear while a run is in one of its stages."""
        runs = self._settings.home_path / "runs"
        return {
            "ingesting": len(list((self._dataset / "frames").glob("*.parquet"))),
            "training": len(list(runs.glob("*/checkpoints/*/checkpoint.json"))),
            "deciding": len(list(runs.glob("*/model/model.json"))),
        }


if __name__ == "__main__":
    serve(sys.argv[1], sys.argv[2], sys.argv[3:])
