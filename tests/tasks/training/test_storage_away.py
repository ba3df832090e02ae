"""Training goes on while object storage does not answer."""

from __future__ import annotations

import time

import pytest

from tasks.base.settings import Settings
from tasks.training.driver.train import train
from tasks.training.state.checkpoint import list_checkpoint_steps
from tasks.training.state.run_folder import TrainingProgress
from tests.s3_server import S3Server
from tests.tasks.support.training_data import tiny_experiment
from tests.tasks.training.test_train import curves, run_of, weights


@pytest.mark.slow
@pytest.mark.parametrize("leaves_at", [2, 6])  # before the first checkpoint, which is left out, and after it
def test_a_transient_store_outage_changes_nothing(
    s3_store: S3Server, s3_root: str, dataset: str, settings: Settings, leaves_at: int
) -> None:
    experiment = tiny_experiment()  # 12 steps, a checkpoint after every fourth
    unbroken = train(experiment, dataset, None, settings, training_id="unbroken")
    far = settings.model_copy(update={"runs_uri": s3_root})
    name = f"away_from_{leaves_at}"
    checkpoints = run_of(far, name).checkpoints

    def leave_and_return(progress: TrainingProgress) -> None:
        if progress.step == leaves_at:
            while leaves_at > 4 and not list_checkpoint_steps(checkpoints):  # it is written beside the training
                time.sleep(0.01)
            s3_store.kill()
        if progress.step == 10:
            s3_store.start()

    result = train(experiment, dataset, None, far, training_id=name, on_progress=leave_and_return)
    assert list_checkpoint_steps(checkpoints)[-1] == 12
    assert curves(settings, result.run_id) == curves(settings, unbroken.run_id)
    assert weights(run_of(far, name)) == weights(run_of(settings, "unbroken"))
