"""The gate reuses the teacher's measurements and a model's masks, and still gets the masks of ``gwm.segment``."""

from __future__ import annotations

import os
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest

import gwm
from model.networks.frozen_vit import FrozenVit
from model.video.cues.motion import MotionSegmentation
from model.video.predictor import VideoPredictor
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import StorageError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.gate_cache import evict_unused
from tasks.experiment.config import load_experiment
from tasks.labelling import label_datasets
from tasks.promotion.compare import Comparison
from tasks.registry.model_files import read_model_files
from tasks.storage.location import Location, location
from tasks.training.plans import plan_training
from tasks.weights.bundled import GWM_MODEL, MOTION_MODEL
from tests.model.video.staged_clips import CLIPS
from tests.tasks.prediction.test_callers import gate_of
from tests.tasks.segmentation.test_dataset import HERE, ingest_here
from tests.tasks.support.moving_square import write_davis


def dataset_of(clip: str, folder: Path) -> str:
    frames, _ = CLIPS[clip].render()
    root = write_davis(folder / "frames", {"van": (frames[:12], [None] * 12)})
    return ingest_here(root / "JPEGImages/480p/van", str(folder / "dataset"))


def spy(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@pytest.mark.minutes
@pytest.mark.usefixtures("pretrained_weights")
def test_a_challenger_measures_nothing_that_the_teacher_has_measured(tmp_path):
    pins = [open_dataset(dataset_of("pause", tmp_path)).pin]
    experiment = load_experiment("gwm", EXPERIMENTS)
    label_datasets(experiment, pins, HERE)
    gate = Comparison(read_model_files(str(GWM_MODEL)), plan_training(experiment), pins, HERE)
    with spy(FrozenVit, "forward") as dinov2, spy(MotionSegmentation, "segment") as motion:
        (found,) = gate.segment(gate.challenger)
    assert (dinov2.call_count, motion.call_count) == (4, 0)  # only a model has the finer keyframes of its proposals
    (excerpt,) = gate.excerpts
    masks = np.asarray(gwm.segment(excerpt.read_images(range(12)), model=GWM_MODEL).masks)[list(excerpt.scored)]
    assert masks.any()
    assert np.array_equal(found.masks, masks)


@pytest.mark.slow
def test_masks_are_kept_for_the_next_night_unless_they_are_damaged_or_can_not_be_written(tmp_path):
    uri = dataset_of("static", tmp_path)

    def night():
        gate = gate_of(str(MOTION_MODEL), uri)
        with spy(VideoPredictor, "segment_chunk") as runs:
            (found,) = gate.segment(gate.challenger)
        return runs.call_count, found.masks.tolist(), np.stack(found.ids).tolist()

    with patch.object(Location, "write_bytes", side_effect=StorageError("read-only")):
        _, *expected = night()
    assert np.any(expected[0])
    assert night() == (1, *expected)
    assert night() == (0, *expected)
    (file,) = (tmp_path / "dataset/gate/masks").iterdir()
    file.write_bytes(file.read_bytes()[:100])
    assert night() == (1, *expected)


def test_old_measurements_are_deleted_unless_the_comparison_used_them(tmp_path):
    folder = tmp_path / "gate/measurements"
    folder.mkdir(parents=True)
    for number in range(12):
        (folder / str(number)).touch()
        os.utime(folder / str(number), (number, number))
    evict_unused(str(tmp_path), [location(folder / "0")])
    assert sorted(int(file.name) for file in folder.iterdir()) == [0, *range(4, 12)]
