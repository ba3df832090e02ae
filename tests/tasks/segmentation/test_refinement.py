"""The dense CRF: masks follow a known object better, and every number and page names it."""

from __future__ import annotations

import json
from pathlib import Path

import cv2
import numpy as np
import pytest

from model.dense_crf.crf import CRF_PRESETS
from model.video.refinement import CrfRefinement
from tasks.base.settings import Settings
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.types import Benchmark
from tasks.evaluation.evaluate import evaluate, log_evaluation
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.scores import LABEL_FREE
from tasks.evaluation.sequence import evaluate_sequence
from tasks.prediction.networks import choose_preset
from tasks.registry.runs import find_or_create_run, mlflow_client
from tasks.segmentation.runs.segment import segment
from tests.model.video.support import predictor_of
from tests.tasks.segmentation.runs.test_segment import write_frames
from tests.tasks.support.moving_square import ColourMethod, loaded, overlap, square_clip, write_davis
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.tiny_models import saved_model

COARSE = (18, 24)  # a quarter of the frames' size, as networks see them


@pytest.fixture
def benchmark(tmp_path: Path) -> Benchmark:
    return open_benchmark("davis16", str(write_davis(tmp_path / "davis", {"dog": square_clip(5)})))


@pytest.mark.slow
@pytest.mark.parametrize("name", list(CRF_PRESETS))
def test_refined_masks_follow_the_object(name: str, benchmark: Benchmark) -> None:
    (dog,) = benchmark.sequences
    coarse = evaluate_sequence(predictor_of(ColourMethod(COARSE)), dog).scores
    refining = predictor_of(ColourMethod(COARSE), refinement=CrfRefinement(preset=name))
    refined = evaluate_sequence(refining, dog, num_pictured=1)
    assert refined.scores.foreground == coarse.foreground
    for choice, frames in refined.scores.choices.items():  # chosen before refining
        assert [frame.segments for frame in frames] == [frame.segments for frame in coarse.choices[choice]]
    assert np.mean(coarse.values("J", LABEL_FREE)) < 0.95 < min(refined.scores.values("J", LABEL_FREE))
    assert np.mean(refined.scores.values("F", LABEL_FREE)) > np.mean(coarse.values("F", LABEL_FREE))
    assert f"label-free foreground, CRF {name}" in refined.rows[0].tiles


@pytest.mark.slow
def test_every_number_names_the_crf(benchmark: Benchmark, tmp_path: Path) -> None:
    settings = Settings()
    run = find_or_create_run(settings, "training-1", tags={}, params={})
    model = saved_model(tmp_path / "model", run_id=run.run_id)
    plain = evaluate(EvaluationJob(model_uri=model, num_pictured=0), benchmark)
    evaluation = evaluate(
        EvaluationJob(model_uri=model, num_pictured=1, preset=choose_preset(model, crf="gwm")), benchmark
    )
    document = evaluation.report.document()
    assert (document["crf"]["name"], document["crf"]["position_px"]) == ("gwm", 67)
    numbers = [document["headline"], *document["scores"], *document["sequences"][0]["scores"]]
    assert {score["crf"] for score in numbers} == {"gwm"}
    metrics = evaluation.report.metrics()
    assert "davis16/J/gwm/label-free/crf-gwm/dog" in metrics
    assert all("/crf-gwm" in key for key in metrics)
    assert not set(metrics) & set(plain.report.metrics())
    page = evaluation.to_html()
    plain_page = plain.to_html()
    assert "masks refined by a dense CRF, gwm" in page
    assert "CRF" not in plain_page.partition("<details")[0]

    log_evaluation(evaluation, settings)
    client = mlflow_client(settings)
    assert client.get_metric_history(run.run_id, "davis16/J/gwm/label-free/crf-gwm")
    assert not client.get_metric_history(run.run_id, "davis16/J/gwm/label-free")
    folder = "evaluation/crf-gwm/davis16"
    assert {file.path for file in client.list_artifacts(run.run_id, folder)} >= {f"{folder}/scores.json"}


def test_segment_writes_refined_masks(tmp_path: Path) -> None:
    footage = write_frames(tmp_path / "fox", 4)
    truth = square_clip(4)[1]
    fits = {}
    for crf in (None, "gwm"):
        out = tmp_path / f"out_{crf}"
        preset = predictor_of(refinement=crf and CrfRefinement()).config
        segment([str(footage)], in_memory(loaded(ColourMethod(COARSE)), preset=preset), out)
        assert json.loads((out / "fox/result.json").read_text())["crf"] == crf
        assert ("refined by a dense CRF, gwm" in (out / "fox/index.html").read_text()) is (crf is not None)
        written = [cv2.imread(str(path), cv2.IMREAD_UNCHANGED) > 0 for path in sorted((out / "fox/masks").iterdir())]
        fits[crf] = np.mean([overlap(mask, known) for mask, known in zip(written, truth, strict=True)])
    assert fits[None] < 0.95 < fits["gwm"]
