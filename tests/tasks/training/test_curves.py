"""``train/loss`` of a run with two models is that of the chosen one."""

from dataclasses import replace

import pytest

from tasks.registry.runs import open_run
from tasks.training.driver.train import train_stages
from tasks.training.state.job import TrainingRun, pin_datasets
from tasks.training.state.mlflow import adopt_curves
from tests.tasks.support.training_data import local_settings, tiny_experiment, write_dataset


@pytest.mark.slow
def test_a_curve_without_a_name_is_that_of_the_chosen_model(tmp_path):
    settings = local_settings(tmp_path / "home")
    pins = pin_datasets([(write_dataset(tmp_path / "dataset", num_frames=(6,)), None)])
    rival = TrainingRun(stages=(tiny_experiment(num_steps=4),), datasets=pins)
    head = train_stages(TrainingRun(stages=(tiny_experiment(num_steps=2),), datasets=pins, rival=rival), settings)
    detector = train_stages(replace(rival, host_id=head.training_id), settings)
    run = open_run(settings, head.run_id)
    assert not run.read_curves("train/")
    for _ in range(2):
        adopt_curves(run, of_detector=True)
    latest = run._client.get_run(head.run_id).data.metrics
    assert latest["train/loss"] == detector.metrics["train/loss"] != head.metrics["train/loss"]
    assert latest["head/train/loss"] == head.metrics["train/loss"]
    assert len(run.read_curves("train/")) == len(run.read_curves("detector/train/"))
