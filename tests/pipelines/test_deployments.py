"""prefect.yaml against the flows it names."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest
import yaml
from prefect.blocks.system import Secret
from prefect.client.orchestration import get_client
from prefect.flows import load_flow_from_entrypoint
from prefect.states import Completed, Pending
from prefect.workers.process import ProcessJobConfiguration, ProcessWorker

from pipelines.runtime.deploy import SERIAL_QUEUES, create_pool
from tests.architecture import ROOT

FLOWS = [
    *("ingest-footage", "train-gwm", "evaluate-model", "ablate-gwm", "segment-footage"),
    *("compare-methods", "tune-model"),
    *("train-amd", "train-imas", "refine-model"),
    *("retrain-on-new-footage", "segment-new-footage", "segment-dataset"),
    "verify-dataset",
    "export-dataset",
]
OF_ANOTHER_NAME = {
    "train-amd": "train-gwm",
    "train-imas": "train-gwm",
    "segment-new-footage": "segment-footage",
}
"""Flows of deployments that give a flow other presets."""
DEPLOYMENTS: dict[str, dict[str, Any]] = {
    deployment["name"]: deployment for deployment in yaml.safe_load((ROOT / "prefect.yaml").read_text())["deployments"]
}


def test_every_flow_is_deployed() -> None:
    assert sorted(DEPLOYMENTS) == sorted(FLOWS)


@pytest.mark.parametrize("name", FLOWS)
def test_a_deployment_bears_its_flows_name_and_gives_parameters_it_has(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    deployment = DEPLOYMENTS[name]
    flow = load_flow_from_entrypoint(deployment["entrypoint"])
    assert flow.name == OF_ANOTHER_NAME.get(name, name)
    assert set(deployment.get("parameters", {})) <= set(flow.parameters.properties)
    for trigger in deployment.get("triggers", []):
        assert set(trigger["parameters"]) <= set(flow.parameters.properties)


@pytest.mark.usefixtures("prefect_server")
@pytest.mark.parametrize("name", ["ingest-footage", "retrain-on-new-footage", "segment-new-footage", "segment-dataset"])
def test_one_run_at_a_time_and_the_others_wait(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    deployment = DEPLOYMENTS[name]
    assert "concurrency_limit" not in deployment  # its lease ends runs when the server was away
    assert deployment["schedules"]
    pool = deployment["work_pool"]["name"]
    queue = deployment["work_pool"]["work_queue_name"]
    assert queue in SERIAL_QUEUES
    monkeypatch.chdir(ROOT)
    flow = load_flow_from_entrypoint(deployment["entrypoint"])
    with get_client(sync_client=True) as client:
        create_pool(client)
        given = {name: deployment["parameters"][name] for name in flow.parameters.required}
        made = flow.to_deployment("one-at-a-time", parameters=given, work_pool_name=pool, work_queue_name=queue).apply()
        runs = [client.create_flow_run_from_deployment(made) for _ in range(2)]
        due = [item.flow_run.id for item in client.get_scheduled_flow_runs_for_work_pool(pool, [queue])]
        assert due == [runs[0].id]
        client.set_flow_run_state(runs[0].id, Pending())
        assert client.get_scheduled_flow_runs_for_work_pool(pool, [queue]) == []
        client.set_flow_run_state(runs[0].id, Completed(), force=True)
        (next_one,) = client.get_scheduled_flow_runs_for_work_pool(pool, [queue])
        assert next_one.flow_run.id == runs[1].id
        client.set_flow_run_state(runs[1].id, Completed(), force=True)  # other tests look at what is due


@pytest.mark.usefixtures("prefect_server")
def test_a_worker_fills_in_the_secret_that_the_guide_refers_to() -> None:
    guide = (ROOT / "docs" / "clusters.md").read_text()
    (example,) = re.findall(r"```yaml\n(job_variables:.*?)```", guide, re.DOTALL)
    Secret(value="of the bucket").save("s3-key", overwrite=True)
    template = ProcessWorker.get_default_base_job_template()
    variables = yaml.safe_load(example)["job_variables"]
    made = asyncio.run(ProcessJobConfiguration.from_template_and_values(template, variables))
    assert made.env["AWS_SECRET_ACCESS_KEY"] == "of the bucket"


def test_new_footage_and_a_new_champion_start_the_masks_of_the_dataset() -> None:
    triggers = DEPLOYMENTS["segment-dataset"]["triggers"]
    assert [trigger["expect"] for trigger in triggers] == [["dataset.grown"], ["model.promoted"]]


def test_new_footage_starts_retraining() -> None:
    triggers = DEPLOYMENTS["retrain-on-new-footage"]["triggers"]
    assert [trigger["expect"] for trigger in triggers] == [["footage.arrived"], ["footage.drifted"]]


@pytest.mark.parametrize("name", FLOWS)
def test_flows_are_tables_of_contents(name: str) -> None:
    import ast

    path, _, function = DEPLOYMENTS[name]["entrypoint"].partition(":")
    tree = ast.parse((ROOT / path).read_text())
    (definition,) = [node for node in tree.body if isinstance(node, ast.FunctionDef) and node.name == function]
    steps = definition.body[1:]  # after the docstring
    assert len(steps) <= 12
    num_lines = (definition.end_lineno or 0) - steps[0].lineno
    assert num_lines <= 20  # ten of them name the arguments of one step
