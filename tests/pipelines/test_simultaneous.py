"""Of two simultaneous retrainings of one model, neither fails."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from pipelines import training_steps as steps
from pipelines.retrain import retrain_on_new_footage
from pipelines.runtime.environment import load_settings
from tasks.registry.versions import list_models
from tasks.training.state.run_folder import RunFolder
from tests.tasks.support.training_data import write_dataset

pytestmark = pytest.mark.usefixtures("prefect_server")


@pytest.fixture
def retrain(tmp_path, monkeypatch):
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("GWM_TRAIN_WORKERS", "0")
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    overrides = ["data.gaps=[1,-1]", "optimisation.num_steps=2"]
    return lambda: retrain_on_new_footage([], dataset, "cats", "debug", overrides, allow_empty=True)


def test_the_second_waits_and_finds_its_footage_covered(retrain, monkeypatch, caplog):
    train_stages = steps.train_stages
    started = []

    def train_while_another_starts(*arguments):
        started.append(pool.submit(retrain))
        while "waiting for another retraining of cats" not in caplog.text and not started[0].done():
            time.sleep(0.1)
        return train_stages(*arguments)

    monkeypatch.setattr(steps, "train_stages", train_while_another_starts)
    with ThreadPoolExecutor(1) as pool:
        assert retrain()["challenger"] == "models:/cats/1"
        (second,) = started
    assert second.result()["reason"] == (
        "another retraining of cats has just ended, after which 0.0 % of the frames are new"
    )


def test_a_retraining_defers_to_another_machine(retrain, monkeypatch):
    claim = RunFolder.claim
    monkeypatch.setattr(RunFolder, "claim", lambda folder, attempt: claim(folder, "another machine"))
    assert "taken over by another process, which continues it on the same footage" in retrain()["reason"]
    assert list_models(load_settings()) == ()
