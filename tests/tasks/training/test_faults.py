"""A training whose surroundings fail ends as an unbroken one: same curves, same weights, one MLflow run.

The training runs in this process. ``test_train_resume.py`` kills processes of Ray.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import pytest

from tasks.base.errors import StorageError
from tasks.base.settings import Settings
from tasks.registry.runs import mlflow_client
from tasks.storage import location
from tasks.training.driver.train import TrainingResult, train
from tasks.training.state import mlflow, preemption
from tasks.training.state.checkpoint import list_checkpoint_steps
from tasks.training.state.run_folder import TrainingProgress
from tests.tasks.support.training_data import tiny_experiment
from tests.tasks.training.test_train import curves, run_of, weights

pytestmark = pytest.mark.slow

EXPERIMENT = tiny_experiment()  # 12 steps, a checkpoint after every fourth


@pytest.fixture(autouse=True)
def _sigterm_ends_the_process() -> Iterator[None]:
    """As it does in a new process; Ray sets a handler of its own where a test of the same session started it."""
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, before)


@pytest.fixture(scope="module")
def unbroken(dataset: str, settings: Settings) -> TrainingResult:
    return train(EXPERIMENT, dataset, None, settings, training_id="unbroken")


def at_step(step: int, act: Callable[[], object]) -> Callable[[TrainingProgress], None]:
    return lambda progress: act() if progress.step == step else None  # type: ignore[return-value]


def require_same(result: TrainingResult, unbroken: TrainingResult, settings: Settings) -> None:
    assert curves(settings, result.run_id) == curves(settings, unbroken.run_id)
    assert weights(run_of(settings, result.training_id)) == weights(run_of(settings, "unbroken"))
    runs = mlflow_client(settings).search_runs(["1"], f"tags.`gwm.training_id` = '{result.training_id}'")
    assert [run.info.status for run in runs] == ["FINISHED"]


class Waiting(ThreadPoolExecutor):
    """An executor whose futures are done at once."""

    def submit(self, function: Callable[[], Any]) -> Future[Any]:  # type: ignore[override]
        future = super().submit(function)
        wait([future])
        return future


def test_sigterm_leaves_a_checkpoint_of_the_last_step(
    unbroken: TrainingResult, dataset: str, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preemption, "POLL_SECONDS", 0.0)
    monkeypatch.setattr(preemption, "ThreadPoolExecutor", Waiting)  # so that the step does not depend on chance
    patient = settings.model_copy(update={"train_stop_seconds": 600.0})  # for a busy machine
    run = run_of(settings, "preempted")

    def preempt() -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        while run.read("stop") is None:
            time.sleep(0.01)

    with pytest.raises(SystemExit, match="143"):  # what a shell makes of a process that SIGTERM ended
        train(EXPERIMENT, dataset, None, patient, training_id="preempted", on_progress=at_step(6, preempt))
    assert list_checkpoint_steps(run.checkpoints) == [4, 6]
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    result = train(EXPERIMENT, dataset, None, settings, training_id="preempted")
    assert result.resumed_from_step == 6
    require_same(result, unbroken, settings)


def test_a_training_that_does_not_stop_in_time_is_ended(settings: Settings) -> None:
    def hang() -> None:
        with preemption.checkpoint_before_sigterm(run_of(settings, "stuck"), "first", 0.1):
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(600)

    with pytest.raises(SystemExit, match="143"):
        hang()
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def fill_disk(monkeypatch: pytest.MonkeyPatch, *steps: int) -> None:
    """Leave no room for the checkpoints after these steps."""
    write = location.write_local
    refused = tuple(f"step-{step:06d}" for step in steps)

    def write_or_refuse(target: Path, *arguments: Any) -> bool:
        if target.parent.name in refused:
            raise OSError(28, "No space left on device", str(target))
        return write(target, *arguments)

    monkeypatch.setattr(location, "write_local", write_or_refuse)


def test_a_disk_that_is_full_for_a_while_costs_one_checkpoint(
    unbroken: TrainingResult, dataset: str, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill_disk(monkeypatch, 4)
    result = train(EXPERIMENT, dataset, None, settings, training_id="full")
    assert list_checkpoint_steps(run_of(settings, "full").checkpoints) == [8, 12]
    require_same(result, unbroken, settings)


def test_a_disk_that_stays_full_ends_a_run_that_can_be_resumed(
    unbroken: TrainingResult, dataset: str, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as full:
        fill_disk(full, 8, 12)
        with pytest.raises(StorageError, match="No space left on device"):
            train(EXPERIMENT, dataset, None, settings, training_id="fuller")
    result = train(EXPERIMENT, dataset, None, settings, training_id="fuller")
    assert result.resumed_from_step == 4
    require_same(result, unbroken, settings)


def test_mlflow_gets_all_curves_when_it_is_back(
    unbroken: TrainingResult, dataset: str, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is away at the first checkpoint and when the training ends, which ends well nevertheless."""
    from mlflow import MlflowClient
    from mlflow.exceptions import MlflowException

    is_away = False
    refused = 0

    def or_refuse(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            nonlocal refused
            if is_away:
                refused += 1
                raise MlflowException("connection refused")
            return method(*arguments, **options)

        return call

    for name in ("log_batch", "log_artifact", "log_artifacts", "set_tag", "set_terminated", "get_run"):
        monkeypatch.setattr(MlflowClient, name, or_refuse(getattr(MlflowClient, name)))
    monkeypatch.setattr(mlflow, "RETRY_FOR_SECONDS", 0.1)

    def leave_at_the_end(progress: TrainingProgress) -> None:
        nonlocal is_away
        is_away = progress.step in (4, 12)

    result = train(EXPERIMENT, dataset, None, settings, training_id="away", on_progress=leave_at_the_end)
    assert refused >= 2
    run = run_of(settings, "away")
    assert result.logged_model is None
    assert f"kept in {run.root.uri}; run the same command again" in str(result.unsent)
    assert result.metrics == unbroken.metrics
    is_away = False
    sent = train(EXPERIMENT, dataset, None, settings, training_id="away")
    assert (sent.resumed_from_step, sent.unsent) == (12, None)
    require_same(sent, unbroken, settings)
    pictures = mlflow_client(settings).list_artifacts(sent.run_id, "pictures")
    assert [file.path for file in pictures] == ["pictures/step-000012.png"]


def test_a_run_finishes_without_mlflow_and_is_uploaded_later(
    unbroken: TrainingResult, dataset: str, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mlflow, "RETRY_FOR_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as free:
        nowhere = f"http://127.0.0.1:{free.getsockname()[1]}"
    alone = settings.model_copy(update={"mlflow_tracking_uri": nowhere})
    result = train(EXPERIMENT, dataset, None, alone, training_id="alone", register_as="alone")
    assert (result.num_steps, result.run_id, result.registered_as) == (12, None, None)
    assert weights(run_of(settings, "alone")) == weights(run_of(settings, "unbroken"))
    told = train(EXPERIMENT, dataset, None, settings, training_id="alone", register_as="alone")
    assert (told.registered_as, told.registered_version) == ("alone", 1)
    require_same(told, unbroken, settings)
