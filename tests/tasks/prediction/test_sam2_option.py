"""``sam2`` is opt-in, and results, scores and pages record it."""

from __future__ import annotations

import json
from types import SimpleNamespace

import numpy as np
import pytest

import gwm
from model.errors import InputError
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.evaluate import evaluate
from tasks.evaluation.job import EvaluationJob
from tasks.prediction.networks import choose_preset
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.dataset import mask_method
from tasks.segmentation.provenance import read_chunk
from tasks.segmentation.results.corrected import CorrectedClip, write_corrected
from tasks.synthetic.random_scenes import random_scene
from tasks.weights.bundled import MOTION_MODEL
from tests.model.video.test_sam2_tracking import ColourSam2
from tests.tasks.support.moving_square import write_davis


@pytest.fixture(autouse=True)
def _without_download(monkeypatch):
    monkeypatch.setattr("tasks.prediction.networks.fetch_weights", lambda *_, **__: SimpleNamespace(path=None))
    monkeypatch.setattr("tasks.prediction.networks.read_sam2", lambda *_: ColourSam2())


def test_presets_and_stored_names():
    assert choose_preset().supervised_model is None
    assert choose_preset(sam2=True).pipeline == choose_preset().pipeline
    assert mask_method(PredictorSpec.choose(quick=True, sam2=True)).name == "motion --quick --sam2"
    with pytest.raises(InputError, match="crf=gwm with sam2"):
        choose_preset(str(MOTION_MODEL), crf="gwm", sam2=True)


@pytest.mark.slow
def test_results_and_scores_say_that_they_are_not_label_free(tmp_path):
    scene = random_scene(7, (72, 128), num_frames=4, num_objects=1)
    frames = [scene.frame(time) for time in range(4)]
    root = write_davis(tmp_path / "davis", {"fox": (frames, [np.ones((72, 128), bool)] * 4)})
    result = gwm.segment(root / "JPEGImages/480p/fox", out=tmp_path / "out", quick=True, sam2=True).folder
    (corrected := tmp_path / "corrected").mkdir()
    clip = CorrectedClip(num_frames=4, size=(72, 128), ids=lambda _: np.ones((72, 128), np.uint8), names={}, record={})
    write_corrected(result, corrected, clip)
    for folder in (result, corrected):
        record = json.loads((folder / "result.json").read_text())
        assert (record["supervised_model"], record["foreground"]["label_free"]) == ("SAM 2", False)
        origin = read_chunk((folder / "masks/00000.png").read_bytes(), "mask")
        assert (origin.format, origin.supervised_model) == (3, "SAM 2")
        page = (folder / "index.html").read_text()
        assert "trained on human masks" in page
        assert "without labels" not in page

    job = EvaluationJob(model_uri=str(MOTION_MODEL), preset=choose_preset(quick=True, sam2=True), num_pictured=0)
    evaluation = evaluate(job, open_benchmark("davis16", str(root)))
    assert {score["supervised_model"] for score in evaluation.report.document()["scores"]} == {"SAM 2"}
    assert evaluation.report.headline.key.endswith("/sam2")
    assert "not label-free: SAM 2 was trained on human masks" in evaluation.to_html()
