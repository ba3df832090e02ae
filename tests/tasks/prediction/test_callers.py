"""Every caller gets the same masks: segment, the Python API, segment-dataset, evaluate, the gate and serving."""

from __future__ import annotations

import json
from pathlib import Path

import cv2
import numpy as np
import pytest

import gwm
from tasks.dataset.catalog import open_dataset
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.evaluate import evaluate
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.scores import LABEL_FREE
from tasks.experiment.config import resolve_experiment
from tasks.prediction.spec import PredictorSpec
from tasks.promotion.compare import Comparison
from tasks.registry.model_files import load_model, read_model_files
from tasks.segmentation.dataset import segment_dataset
from tasks.served_model import ServedModel
from tasks.synthetic.random_scenes import random_scene
from tasks.training.plans import plan_training
from tasks.weights.bundled import GWM_MODEL, MOTION_MODEL, THINGS_MODEL
from tests.tasks.segmentation.test_dataset import HERE, ingest_here
from tests.tasks.support import training_data
from tests.tasks.support.moving_square import write_davis
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import textured_frame

pytestmark = pytest.mark.slow


@pytest.fixture(params=["quick", "motion", "gwm", pytest.param("things", marks=pytest.mark.minutes)])
def model(request, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str | None:
    if request.param == "things":
        monkeypatch.setenv("GWM_WEIGHTS_DIR", str(request.config.cache.mkdir("weights")))
    folders = {"quick": None, "motion": str(MOTION_MODEL), "things": str(THINGS_MODEL)}
    return folders[request.param] if request.param in folders else saved_model(tmp_path / "model")


def test_all_callers_get_the_masks_that_segment_writes(model: str | None, tmp_path: Path) -> None:
    """The clip has a cut and duplicate frames. Its annotations are the written masks, so J must be exactly 1."""
    scenes = [random_scene(seed, (72, 128), num_frames=5, num_objects=1) for seed in (7, 2)]
    frames = [scene.frame(time) for scene in scenes for time in range(5) for _ in range(2)]
    root = write_davis(tmp_path / "frames", {"fox": (frames, [None] * len(frames))})
    footage = root / "JPEGImages/480p/fox"
    spec = PredictorSpec.choose(model, quick=model is None)
    clip = gwm.segment(footage, model=model, quick=model is None)
    masks = np.asarray(clip.masks)
    record = json.loads((clip.folder / "result.json").read_text())
    assert masks.any()
    assert (record["preset"], len(record["pieces"])) == (spec.preset.name, 2)

    benchmark = open_benchmark("davis16", str(write_davis(tmp_path / "davis", {"fox": (frames, list(masks))})))
    job = EvaluationJob(model_uri=model or str(MOTION_MODEL), preset=spec.preset, num_pictured=0)
    (scores,) = evaluate(job, benchmark).report.sequences
    assert scores.values("J", LABEL_FREE) == [1.0] * len(frames)

    if model is not None:
        cv2.imwrite(str(tmp_path / "still.png"), frames[0][..., ::-1])
        served = ServedModel(load_model(model)).predict(frames[0][None])["masks"]
        assert np.array_equal(served, np.asarray(gwm.segment(tmp_path / "still.png", model=model).masks))


def test_dataset_and_gate_get_the_masks_of_the_stored_frames(model: str | None, tmp_path: Path) -> None:
    scene = random_scene(7, (128, 224), num_frames=6, num_objects=1)
    root = write_davis(tmp_path / "frames", {"fox": ([scene.frame(time) for time in range(6)], [None] * 6)})
    uri = ingest_here(root / "JPEGImages/480p/fox", str(tmp_path / "dataset"))
    segment_dataset(uri, PredictorSpec.choose(model, quick=model is None), HERE)
    stored = list(gwm.load_dataset(uri))
    images = [np.asarray(frame["image"]).transpose(1, 2, 0) for frame in stored]
    root = write_davis(tmp_path / "stored", {"fox": (images, [None] * 6)})
    masks = np.asarray(gwm.segment(root / "JPEGImages/480p/fox", model=model, quick=model is None).masks)
    assert masks.any()
    assert np.array_equal(np.stack([np.asarray(frame["objects"]) > 0 for frame in stored]), masks)
    if model is not None:
        gate = gate_of(model, uri)
        assert np.array_equal(gate.segment(gate.challenger)[0].masks, masks)


def gate_of(model: str, dataset: str) -> Comparison:
    plan = plan_training(resolve_experiment({"name": "without_teacher"}))
    return Comparison(read_model_files(model), plan, [open_dataset(dataset).pin], HERE)


@pytest.mark.always
@pytest.mark.usefixtures("pretrained_weights")
def test_the_gate_gets_the_masks_of_segment_on_a_clip_of_ten_seconds(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(training_data, "frame_of", lambda clip, index: textured_frame(clip, 1 + abs(index % 48 - 24)))
    gate = gate_of(str(GWM_MODEL), training_data.write_dataset(tmp_path, num_frames=(250,), gaps=()))
    (excerpt,) = gate.excerpts
    masks = np.asarray(gwm.segment(excerpt.read_images(range(250)), model=GWM_MODEL, fps=25).masks)
    assert masks[list(excerpt.scored)].any((1, 2)).all()
    assert np.array_equal(gate.segment(gate.challenger)[0].masks, masks[list(excerpt.scored)])
