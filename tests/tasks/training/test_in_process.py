"""Which trainings do without Ray Train."""

from __future__ import annotations

import pytest

from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.settings import Settings
from tasks.experiment.config import load_experiment
from tasks.training.driver.train import trains_in_process
from tasks.training.plans import plan_training


@pytest.mark.parametrize(
    ("preset", "num_steps", "settings", "expected"),
    [
        ("gwm", 600, {}, True),
        ("gwm", 601, {}, False),
        ("gwm", 600, {"train_workers": 1}, False),
        ("gwm", 600, {"ray_address": "127.0.0.1:6379"}, False),
        ("detector", 100, {}, False),
        ("detector", 100, {"train_workers": 0}, True),
    ],
)
def test_only_a_small_head_on_local_cpus_trains_in_the_calling_process(preset, num_steps, settings, expected) -> None:
    experiment = load_experiment(preset, EXPERIMENTS, [f"optimisation.num_steps={num_steps}"])
    chosen = Settings(**{"device": "cpu", "train_workers": None, **settings})
    assert trains_in_process(plan_training(experiment), chosen) == expected
