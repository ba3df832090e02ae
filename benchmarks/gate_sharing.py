"""CPU time of a training's comparison on six rendered clips, with the gate's cache and without it.

``python -m benchmarks.gate_sharing`` renders, ingests, labels and trains first, which takes a few minutes.
Each timed run is all that follows a training: the masks of all models, their scores, and the page.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from unittest.mock import patch

from model.video.predictor import VideoPredictor
from pipelines.demo import PRESET, isolate_in
from pipelines.resolve import TrainingRequest, resolve
from tasks.base.options import RecipeRequest
from tasks.compute.allocation import use_threads
from tasks.labelling import label_datasets
from tasks.promotion.verdict import judge_training
from tasks.storage.location import location
from tasks.synthetic.footage import render_footage
from tasks.training.driver.train import train_stages


def main(folder: Path) -> None:
    use_threads(1)
    settings = isolate_in(folder).model_copy(update={"ingest_actors": 0, "train_workers": 0, "train_threads": 1})
    from pipelines.ingest import ingest_footage  # Prefect reads its environment on import

    dataset = folder / "dataset"
    render_footage(folder, num_frames=28)
    ingest_footage([str(folder / "footage")], str(dataset), RecipeRequest(keyframes=True, gaps="2"))
    run = resolve(TrainingRequest(datasets=[(str(dataset), None)], preset=PRESET), settings)
    label_datasets(run.plan.experiment, run.datasets, settings, sample=run.sample)
    result = train_stages(run, settings)

    def compare() -> float:
        (location(result.model_uri).parent / "verdict.json").delete()
        start = time.process_time()
        print(judge_training(result, settings, plan=run.plan).sentence)
        return time.process_time() - start

    seconds = {"with the teacher's measurements": compare(), "again, with all masks kept": compare()}
    size_mb = sum(file.stat().st_size for file in (dataset / "gate").rglob("*.*")) / 1e6
    location(dataset / "gate").delete()
    with patch.object(VideoPredictor, "with_cache", lambda predictor, cache: predictor):
        seconds["without the cache"] = compare()
    for name, each in seconds.items():
        print(f"{name:<34}{each:6.0f} s{each / seconds['without the cache']:7.2f}")
    print(f"the cache has {size_mb:.0f} MB")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        main(Path(name))
