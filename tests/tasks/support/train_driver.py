"""A driver of a training in a process of its own: one that a test can kill, or that needs another cluster."""

from __future__ import annotations

import sys
from pathlib import Path

from tasks.compute.cluster import ray_session
from tasks.training.driver.train import train
from tests.tasks.support.training_data import kill_experiment, local_settings


def main(home: str, dataset: str, training_id: str, address: str, workers: str = "1") -> None:
    settings = local_settings(Path(home), workers=int(workers)).model_copy(update={"ray_address": address})
    with ray_session(settings):
        train(kill_experiment(), dataset, None, settings, training_id=training_id)


if __name__ == "__main__":
    main(*sys.argv[1:])
