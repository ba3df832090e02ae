"""The gate's share of a night's retraining in which the whole budget of frames is new, without the ingest.

``python -m benchmarks.gate_cost DATASET`` takes a dataset of one or more clips of ten seconds that has no pseudo-labels
yet. It times each step on one process, and scales the times to the frames that the default budget gives each step.
"""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path

from pipelines.resolve import TrainingRequest, resolve
from tasks.base.settings import Settings
from tasks.compute.allocation import use_threads
from tasks.dataset.windows import count_frames
from tasks.labelling import label_datasets
from tasks.promotion.compare import Comparison
from tasks.promotion.excerpts import _BUDGET
from tasks.registry.model_files import read_model_files
from tasks.training.driver.train import train_stages
from tasks.weights.bundled import GWM_MODEL


def main(dataset: str, home: Path) -> None:
    use_threads(1)
    settings = Settings(
        home=home, weights_dir=Settings().weights_path, ingest_actors=0, train_workers=0, train_threads=1
    )
    run = resolve(TrainingRequest(datasets=[(dataset, None)], preset="gwm"), settings)
    plan = run.plan
    scale = plan.max_frames / count_frames(run.sample.windows)

    start = time.process_time()
    if not label_datasets(plan.experiment, run.datasets, settings, sample=run.sample):
        sys.exit(f"{dataset} has pseudo-labels already: delete its folders pseudo_labels and keyframes")
    labelling = scale * (time.process_time() - start)

    start = time.process_time()
    result = train_stages(run, settings)
    num_steps = scale * plan.num_keyframes(run.datasets) * plan.experiment.teacher.steps_per_keyframe
    training = (time.process_time() - start) * num_steps / result.num_steps

    start = time.process_time()
    comparison = Comparison(read_model_files(result.model_uri), plan, run.datasets, settings)
    comparison.against(read_model_files(str(GWM_MODEL)))
    num_frames = sum(len(each.frames) for each in comparison.excerpts)
    gate = (time.process_time() - start) * _BUDGET * plan.max_frames / num_frames

    print(f"core-minutes: labelling {labelling / 60:.0f}, training {training / 60:.0f}, gate {gate / 60:.0f}")
    print(f"the gate takes {gate / (labelling + training + gate):.0%}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(sys.argv[1], Path(folder))
