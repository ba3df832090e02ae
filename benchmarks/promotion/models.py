"""Trains models on a set of the scoreboard, and keeps their ids of all its frames."""

from __future__ import annotations

import io
import shutil
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from benchmarks.scoreboard.clips import Clip
from model.masks.shapes import Ids
from pipelines.resolve import TrainingRequest, resolve
from tasks.base.options import RecipeRequest
from tasks.base.settings import Settings
from tasks.dataset.windows import Window
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.labelling import label_datasets, predict_window
from tasks.prediction.pseudo_labels import sharing_measurements
from tasks.prediction.spec import PredictorSpec
from tasks.storage.location import location
from tasks.training.data.teachers import teacher_key
from tasks.training.detector.labels import teacher_ids
from tasks.training.driver.train import train_stages
from tasks.training.state.job import TrainingRun

TEACHER = "default"
TRAININGS = {
    "head": ("gwm",),
    "detector": ("detector",),
    "brief-detector": ("detector", "optimisation.num_steps=100"),
}
"""The preset and the overrides of each model."""

ClipIds = dict[str, list[Ids]]
"""The ids of every frame, by the name of the clip."""


def prepare(clips: Sequence[Clip], folder: Path, raft_weights: str | None) -> TrainingRun:
    """Ingest the clips, and train the models that ``folder`` lacks. Return the run of the head."""
    ingest(clips, folder, raft_weights)
    runs = {name: plan(folder, preset, overrides) for name, (preset, *overrides) in TRAININGS.items()}
    for name, run in runs.items():
        train(run, folder, name)
    return runs["head"]


def ingest(clips: Sequence[Clip], folder: Path, raft_weights: str | None) -> None:
    """Create the folder's dataset unless it exists."""
    dataset = str(folder / "dataset")
    if not Path(dataset).exists():
        recipe = make_recipe(RecipeRequest(excerpts=True, weights=raft_weights, shots="off"), dataset)
        prepared = prepare_ingest([str(clip.source) for clip in clips], dataset, recipe)
        run_ingest(prepared, dataset, Settings(), weights=raft_weights)


def plan(folder: Path, preset: str, overrides: Sequence[str]) -> TrainingRun:
    """Return a training on the folder's dataset."""
    request = TrainingRequest(datasets=[(str(folder / "dataset"), None)], preset=preset, overrides=overrides)
    return resolve(request, Settings())


def train(run: TrainingRun, folder: Path, name: str) -> None:
    """Store a model in the folder unless it exists."""
    if not (folder / "models" / name).exists():
        label_datasets(run.plan.experiment, run.datasets, Settings(), sample=run.sample)
        shutil.copytree(location(train_stages(run, Settings()).model_uri).local_path, folder / "models" / name)


def clip_name(window: Window) -> str:
    return window.clip.clip.rpartition("/")[2]


def segment(windows: Sequence[Window], folder: Path, name: str) -> ClipIds:
    """Return a model's ids of the windows, which ``folder`` keeps."""
    files = {clip_name(window): folder / "ids" / name / f"{clip_name(window)}.npz" for window in windows}
    if not all(file.exists() for file in files.values()):
        model = None if name == TEACHER else PredictorSpec.choose(str(folder / "models" / name)).load()
        found = defaultdict[str, list[Ids]](list)
        for window in sorted(windows, key=lambda window: window.frames.start):
            if model is None:
                found[clip_name(window)] += list(teacher_ids(window, teacher_key(TEACHER)))
                continue
            with sharing_measurements(model, window) as sharing:
                found[clip_name(window)] += [each.ids for _, each in predict_window(sharing.predictor, window)]
        for clip, ids in found.items():
            np.savez_compressed(content := io.BytesIO(), ids=np.stack(ids))
            location(files[clip]).write_bytes(content.getvalue())
    return {clip: list(np.load(file)["ids"].astype(np.uint16)) for clip, file in files.items()}
