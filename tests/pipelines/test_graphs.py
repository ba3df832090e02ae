"""The tasks of the flows: their edges on a real Prefect server, and their retries."""

from __future__ import annotations

import pkgutil
import time
from collections import Counter
from importlib import import_module
from pathlib import Path

import pytest
from prefect import Flow, Task, get_client, task

import pipelines
from pipelines import training_steps as steps
from pipelines.ingest import ingest_footage
from pipelines.retrain import retrain_on_new_footage
from pipelines.runtime.retries import retried
from pipelines.train import train_gwm
from tasks.base.errors import StorageError
from tests.tasks.support.training_data import write_dataset

SHORT = ["data.gaps=[1,-1]", "optimisation.num_steps=2"]
INGEST = {
    ("add_unseen", "plan_videos"),
    ("choose_recipe", "plan_videos"),
    ("plan_videos", "ingest_videos"),
    ("ingest_videos", "report_ingest"),
    ("report_ingest", "detect_drift"),
}
TRAINING = {
    ("resolve_request", "label_footage"),
    ("label_footage", "train_model"),
    ("train_model", "compare_with_baseline"),
    ("compare_with_baseline", "decide_promotion"),
}


@pytest.fixture
def home(prefect_server: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    return tmp_path


def graph_of(flow: Flow, *arguments: object, last: str, **keywords: object) -> tuple[list[str], set[tuple[str, str]]]:
    """Run a flow, and return the tasks and edges that the server's page draws. It learns of them by events."""
    state = flow(*arguments, **keywords, return_state=True)
    state.result()
    deadline = time.monotonic() + 120
    with get_client(sync_client=True) as client:
        while True:
            graph = client._client.get(f"/flow_runs/{state.state_details.flow_run_id}/graph-v2").json()
            nodes = dict(graph["nodes"])
            names = {key: node["label"].rpartition("-")[0] for key, node in nodes.items()}
            if last in names.values() and all(node["state_type"] == "COMPLETED" for node in nodes.values()):
                break
            assert time.monotonic() < deadline, graph
            time.sleep(0.2)
    edges = {(names[parent["id"]], names[key]) for key, node in nodes.items() for parent in node["parents"]}
    return list(names.values()), edges


def test_the_ingest_is_a_chain_of_its_steps(home: Path, rendered: Path) -> None:
    names, edges = graph_of(ingest_footage, [str(rendered / "footage")], str(home / "dataset"), last="detect_drift")
    assert edges == INGEST
    assert sorted(names) == sorted({name for edge in INGEST for name in edge})


def test_a_training_is_a_chain_whose_retry_repeats_one_step(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = Counter[str]()

    def counted(name: str, num_failures: int = 0) -> None:
        function = getattr(steps, name)

        def call(*arguments: object, **keywords: object) -> object:
            calls[name] += 1
            if calls[name] <= num_failures:
                raise StorageError("the bucket does not answer")
            return function(*arguments, **keywords)

        monkeypatch.setattr(steps, name, call)

    for name in ("resolve", "Labels", "judge_training"):
        counted(name)
    counted("train_stages", num_failures=1)
    monkeypatch.setattr(steps, "train_model", steps.train_model.with_options(**retried(0.01)))
    dataset = write_dataset(home / "dataset", num_frames=(8, 8))
    names, edges = graph_of(train_gwm, dataset, "debug", overrides=SHORT, register_as="cats", last="report_training")
    assert edges >= TRAINING | {("decide_promotion", "report_training")}
    assert sorted(names) == sorted({name for edge in TRAINING for name in edge} | {"report_training"})
    assert calls == {"resolve": 1, "Labels": 1, "train_stages": 2, "judge_training": 1}


def test_a_retraining_leads_from_the_ingest_to_the_decision(home: Path, rendered: Path) -> None:
    given = ([str(rendered / "footage")], str(home / "dataset"), "cats", "debug", ["optimisation.num_steps=2"])
    _, edges = graph_of(retrain_on_new_footage, *given, last="publish_retraining")
    between = {("report_ingest", "should_retrain"), ("should_retrain", "resolve_request")}
    assert edges >= INGEST | between | TRAINING | {("decide_promotion", "clean_up")}


def has_the_retry_policy(each: Task) -> bool:
    policy = retried()
    is_same_rule = getattr(each.retry_condition_fn, "__code__", None) is policy["retry_condition_fn"].__code__
    outage = policy["retry_delay_seconds"]
    return is_same_rule and each.retries == len(each.retry_delay_seconds) and each.retry_delay_seconds[-7:] == outage


def test_every_task_outlasts_an_outage_of_an_hour() -> None:
    modules = [import_module(each.name) for each in pkgutil.walk_packages(pipelines.__path__, "pipelines.")]
    tasks = {each for module in modules for each in vars(module).values() if isinstance(each, Task)}
    assert {steps.train_model, steps.label_footage} < tasks
    assert [each.name for each in tasks if not has_the_retry_policy(each)] == []
    assert sum(retried()["retry_delay_seconds"]) >= 3600
    assert not has_the_retry_policy(task(graph_of))
    assert not has_the_retry_policy(task(retries=2, retry_delay_seconds=[2, 10])(graph_of))
