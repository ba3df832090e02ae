"""Which labelled frames the gate scores."""

from dataclasses import replace

import numpy as np
import pytest

from pipelines.runtime.environment import EXPERIMENTS
from tasks.annotations.folder import read_label_folder
from tasks.annotations.ingest import ingest_labels
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.promotion.compare import Comparison
from tasks.promotion.excerpts import Segmented
from tasks.registry.registry import realtime_files
from tasks.training.plans import plan_training
from tests.tasks.annotations.test_formats import write
from tests.tasks.annotations.test_ingest import rows
from tests.tasks.ingest.test_excerpts import ingest
from tests.tasks.support import passing_ball
from tests.tasks.support.small_footage import HEIGHT, WIDTH
from tests.tasks.support.training_data import local_settings

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("pretrained_weights")]


@pytest.fixture(scope="module")
def pins(tmp_path_factory):
    """Ten labelled moments with one object each."""
    folder = tmp_path_factory.mktemp("footage")
    video = passing_ball.write(folder / "road.mp4", [np.full((HEIGHT, WIDTH, 3), n, np.uint8) for n in range(20, 180)])
    ingest([str(video)], folder / "dataset", RecipeRequest(estimator="none"))
    labels = read_label_folder(str(write(folder / "labels", {"road/gt.txt": rows(*range(0, 160, 16))})))
    ingest_labels(labels, str(folder / "dataset"), [str(video)])
    return [open_dataset(str(folder / "dataset")).pin]


def detector(num_labelled):
    experiment = load_experiment("detector", EXPERIMENTS, [f"labels.num_frames={num_labelled}"])
    files = realtime_files()
    return replace(files, description=files.description | {"experiment": experiment.model_dump(mode="json")})


@pytest.mark.parametrize(
    ("champion_labels", "finds_it", "num_scored"), [(0, True, 10), (0, False, 2), (5, True, 2), (None, True, 2)]
)
def test_only_a_near_miss_of_a_label_free_detector_adds_the_training_frames(
    pins, tmp_path, monkeypatch, champion_labels, finds_it, num_scored
):
    challenger = detector(8)

    def segment(spec, excerpts, settings, on_segmented):
        ids = np.zeros((HEIGHT, WIDTH), np.uint16)
        ids[6:16, 4:20] = finds_it or spec.files is not challenger
        return [Segmented(masks=ids[None] > 0, ids=[ids] * len(each.tracked)) for each in excerpts]

    monkeypatch.setattr("tasks.promotion.compare.segment_excerpts", segment)
    gate = Comparison(challenger, plan_training(detector(0).experiment), pins, local_settings(tmp_path))
    evidence, frames = gate.by_labels(None if champion_labels is None else detector(champion_labels))
    assert (len(frames), evidence.held_out) == (num_scored, num_scored == 2)
    assert evidence.labels.gain == (0 if finds_it else -1)
