"""Whole evaluations of tiny models: every number labelled, on videos and still images, in one process and on Ray."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from safetensors.torch import save_file

from model.metrics.image import f_beta_above, thresholds
from model.metrics.video import PROTOCOLS
from model.networks.backbones import DinoKeys
from tasks.base.errors import FootageError, GwmError, InputError, ModelNotFoundError
from tasks.base.settings import Settings
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkSequence
from tasks.evaluation.evaluate import SequenceScorer, evaluate, log_evaluation
from tasks.evaluation.job import ClusteringBaseline, EvaluationJob
from tasks.evaluation.scores import (
    BORDER_RULE,
    FOREGROUND_CHOICES,
    GROUND_TRUTH_PER_FRAME,
    LABEL_FREE,
    ORACLE_PER_CLIP,
    ORACLE_PER_FRAME,
    ORACLE_PER_IMAGE,
    FrameScores,
)
from tasks.evaluation.sequence import SequenceResult
from tasks.registry.runs import find_or_create_run, mlflow_client
from tasks.training.adaptation import AdaptationOptions
from tasks.weights.features import MergingFeatures
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.small_images import write_images
from tests.tasks.support.tiny_models import saved_model


@pytest.fixture
def three_images(tmp_path: Path) -> Benchmark:
    write_images(tmp_path, "ecssd", ["a", "b", "c"], height=41, width=33, extension="png")
    return open_benchmark("ecssd", str(tmp_path))


@pytest.mark.slow
def test_every_number_of_a_video_is_labelled(benchmark_of_two: Benchmark, model_uri: str) -> None:
    seen: list[tuple[int, int, str]] = []
    job = EvaluationJob(model_uri=model_uri)
    evaluation = evaluate(job, benchmark_of_two, on_progress=lambda *now: seen.append(now))
    assert [(done, total, note[:6]) for done, total, note in seen] == [(1, 2, "dog J "), (2, 2, "libby ")]
    document = json.loads(evaluation.to_json())
    assert len(document["scores"]) == 2 * 4 * 4  # measures, protocols, foreground choices
    for score in [document["headline"], *document["scores"]]:
        assert score["uses_annotations"] is (score["foreground"] != LABEL_FREE)
        assert (score["checkpoint"], score["coverage"]) == ("last step", "2 of 20 sequences")
        assert score["protocol"] in PROTOCOLS
        assert 0 <= score["value"] <= 1
    assert document["headline"]["foreground"] == LABEL_FREE
    assert document["notes"][0].startswith("dog has masks for 6 of its 6 frames where 60 are published")
    for sequence in document["sequences"]:
        for score in sequence["scores"]:
            assert score["foreground"] in FOREGROUND_CHOICES
            assert score["checkpoint"] == "last step"
            assert set(score["mean_by_protocol"]) == set(document["protocols"])
            assert len(score["per_frame"]) == len(sequence["frames"])


@pytest.mark.parametrize(("network_size", "decided"), [("native", "native"), ("auto", "model"), ("32x32", "32x32")])
def test_every_number_of_still_images_is_labelled(
    three_images: Benchmark, model_uri: str, network_size: str, decided: str
) -> None:
    evaluation = evaluate(EvaluationJob(model_uri=model_uri, network_size=network_size), three_images)
    document = json.loads(evaluation.to_json())
    assert len(document["scores"]) == 5 * 4  # measures, foreground choices
    for score in [document["headline"], *document["scores"]]:
        assert score["uses_annotations"] is (score["foreground"] not in (LABEL_FREE, BORDER_RULE))
        assert (score["checkpoint"], score["network_size"]) == ("last step", decided)
        assert score["coverage"] == "3 of 1000 images"
        assert 0 <= score["value"] <= 1
    assert (document["headline"]["foreground"], document["headline"]["measure"]) == (LABEL_FREE, "J")
    assert all("uses_annotations" in score for image in document["images"] for score in image["scores"])


@pytest.mark.slow
def test_averages_follow_from_the_frames(benchmark_of_two: Benchmark, model_uri: str) -> None:
    report = evaluate(EvaluationJob(model_uri=model_uri, num_pictured=0), benchmark_of_two).report
    frames = [np.array(sequence.values("J", ORACLE_PER_FRAME)) for sequence in report.sequences]
    expected = {
        "davis": np.mean([j[1:-1].mean() for j in frames]),
        "gwm": np.mean([j[2:-1].mean() for j in frames]),
        "rcf": np.concatenate(frames).mean(),
    }
    for protocol, value in expected.items():
        assert report.score("J", protocol, ORACLE_PER_FRAME).value == pytest.approx(value)
    metrics = report.metrics()
    assert metrics["davis16/J/gwm/label-free"] == report.headline.value
    assert metrics["davis16/F/rcf/oracle-per-clip"] == report.score("F", "rcf", ORACLE_PER_CLIP).value
    assert metrics["davis16/J/gwm/label-free/dog"] == report.sequences[0].mean("J", "gwm", LABEL_FREE)


def test_averages_follow_from_the_images(three_images: Benchmark, model_uri: str) -> None:
    """One mask is right up to 0.3 and another from 0.6 on: each has a perfect threshold, but no common one."""
    report = evaluate(EvaluationJob(model_uri=model_uri, num_pictured=0), three_images).report
    metrics = report.metrics()
    assert metrics["ecssd/J/label-free"] == report.headline.value
    mean_error = np.mean([image.choices[ORACLE_PER_IMAGE][0].measures["MAE"] for image in report.sequences])
    assert metrics["ecssd/MAE/oracle-per-image"] == pytest.approx(mean_error)

    target = torch.zeros(2, 4, dtype=torch.bool)
    target[:, :2] = True
    masks = [torch.where(target, 0.3, 0.0), torch.where(target, 0.9, 0.6)]
    curves = [f_beta_above(soft, target, thresholds(soft.dtype)).numpy() for soft in masks]
    assert [curve.max() for curve in curves] == [1, 1]
    images = [
        replace(image, choices={LABEL_FREE: (FrameScores(segments=(0,), measures={}, f_curve=curve),)})
        for image, curve in zip(report.sequences, curves, strict=False)
    ]
    best = replace(report, sequences=tuple(images)).score("max_F_beta", "images", LABEL_FREE)
    assert best.value == pytest.approx(max((a + b) / 2 for a, b in zip(*curves, strict=True)))
    assert best.value < 1
    assert best.threshold in [k / 255 for k in range(1, 255)]


@pytest.mark.slow
def test_frames_without_any_object_count_as_each_protocol_has_it(benchmark_of_two: Benchmark, model_uri: str) -> None:
    evaluation = evaluate(EvaluationJob(model_uri=model_uri, num_pictured=0), benchmark_of_two)
    dog, libby = evaluation.report.sequences
    empty = FrameScores(segments=(0,), measures={"J": 1.0, "F": 1.0}, both_empty=True)
    dog = replace(dog, choices={**dog.choices, LABEL_FREE: (empty,) * len(dog.frames)})
    document = replace(evaluation.report, sequences=(dog, libby)).document()
    means = document["sequences"][0]["scores"][0]["mean_by_protocol"]
    assert means == {"gwm": 0.0, "gwm-frames": 0.0, "rcf": None, "davis": 1.0}
    assert None not in [score["value"] for score in document["scores"]]  # the other sequence has frames
    alone = replace(evaluation, report=replace(evaluation.report, sequences=(dog,)))
    assert "davis16/J/rcf/label-free" not in alone.report.metrics()
    assert "NaN" not in alone.to_json()
    assert "–" in alone.to_html()


@pytest.mark.slow
def test_benchmarks_set_the_headline(benchmark_of_two: Benchmark, model_uri: str) -> None:
    family = replace(benchmark_of_two.family, headline_protocol="gwm-frames")
    as_fbms = replace(benchmark_of_two, family=family)
    job = EvaluationJob(model_uri=model_uri, num_pictured=0)
    report = evaluate(job, as_fbms).report
    assert report.headline.protocol == "gwm-frames"
    j = [value for sequence in report.sequences for value in sequence.values("J", LABEL_FREE, "gwm")[:-1]]
    assert report.headline.value == pytest.approx(np.mean(j))


def test_what_can_not_be_scored_is_told(benchmark_of_two: Benchmark, model_uri: str, tmp_path: Path) -> None:
    root = write_davis(tmp_path / "short", {"dog": square_clip(6), "libby": square_clip(3)})
    with pytest.raises(FootageError, match="libby has 3 frames, 3 of them annotated"):
        evaluate(EvaluationJob(model_uri=model_uri, num_pictured=0), open_benchmark("davis16", str(root)))
    with pytest.raises(ModelNotFoundError, match="no model at"):
        evaluate(EvaluationJob(model_uri=str(tmp_path)), benchmark_of_two)
    with pytest.raises(InputError, match="network size 'big'"):
        EvaluationJob(model_uri="", network_size="big")


@pytest.mark.minutes
def test_ray_actors_find_the_same_as_one_process(
    benchmark_of_two: Benchmark, three_images: Benchmark, model_uri: str, ray_cluster: None, tmp_path: Path
) -> None:
    job = EvaluationJob(model_uri=model_uri, num_pictured=1)
    for benchmark in (benchmark_of_two, three_images):
        alone = evaluate(job, benchmark)
        spread = evaluate(job, benchmark, settings=Settings(device="cpu"), parallel=2)
        assert spread.report.sequences == alone.report.sequences
        assert set(spread.pictures) == set(alone.pictures) == {sequence.name for sequence in benchmark.sequences}
    frames, _ = square_clip(4)
    root = write_davis(tmp_path / "broken", {"dog": (frames, [None] * 4), "libby": square_clip(5)})
    with pytest.raises(GwmError, match="no annotated frame"):
        evaluate(job, open_benchmark("davis16", str(root)), parallel=2)


@pytest.mark.slow
def test_scores_and_page_reach_the_run_that_trained_the_model(benchmark_of_two: Benchmark, tmp_path: Path) -> None:
    settings = Settings()
    run = find_or_create_run(settings, "training-1", tags={}, params={})
    model = saved_model(tmp_path / "model", run_id=run.run_id)
    evaluation = evaluate(EvaluationJob(model_uri=model, num_pictured=1), benchmark_of_two)
    assert log_evaluation(evaluation, settings) == run.run_id
    client = mlflow_client(settings)
    logged = client.get_metric_history(run.run_id, "davis16/J/gwm/label-free")
    assert [(point.value, point.step) for point in logged] == [(evaluation.report.headline.value, 30)]
    names = {file.path for file in client.list_artifacts(run.run_id, "evaluation/davis16")}
    assert names == {"evaluation/davis16/scores.json", "evaluation/davis16/report.html"}
    for run_id in (None, "0" * 32):  # no run, and one of another MLflow
        elsewhere = replace(evaluation.report, model=replace(evaluation.report.model, mlflow_run_id=run_id))
        assert log_evaluation(replace(evaluation, report=elsewhere), settings) is None


@pytest.mark.slow
def test_sequences_are_scored_by_models_of_their_own(tmp_path: Path, model_uri: str) -> None:
    still = [np.full((72, 96, 3), 7, np.uint8)] * 4
    clips = {"moving": square_clip(5), "black": (still, square_clip(4)[1])}
    benchmark = open_benchmark("davis16", str(write_davis(tmp_path / "davis", clips)))
    options = AdaptationOptions(num_steps=3, max_pairs=6, max_side=96)
    job = EvaluationJob(model_uri=model_uri, num_pictured=0, adaptation=options)
    adapted = evaluate(job, benchmark)
    assert adapted.adaptations["moving"].skipped is None
    assert "flat colour" in str(adapted.adaptations["black"].skipped)
    # each sequence from the same start: alone it comes out as among others
    scorer = SequenceScorer(job)
    predictor = job.spec().load()
    alone = {sequence.name: scorer(predictor, sequence).scores for sequence in reversed(benchmark.sequences)}
    assert alone == {scores.name: scores for scores in adapted.report.sequences}


@pytest.mark.slow
def test_an_evaluation_that_was_cut_short_goes_on(
    benchmark_of_two: Benchmark, model_uri: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    job = EvaluationJob(model_uri=model_uri)
    settings = Settings(home=tmp_path / "home")
    unbroken = evaluate(job, benchmark_of_two, settings=settings)
    score = SequenceScorer.__call__
    scored = []

    def run(scorer: SequenceScorer, predictor: object, sequence: BenchmarkSequence) -> SequenceResult:
        scored.append(sequence.name)
        if scored == ["dog", "libby"]:
            raise GwmError("the disk is full")
        return score(scorer, predictor, sequence)

    monkeypatch.setattr(SequenceScorer, "__call__", run)
    with pytest.raises(GwmError, match="disk is full"):
        evaluate(job, benchmark_of_two, settings=settings)
    after = evaluate(job, benchmark_of_two, settings=settings)
    assert scored == ["dog", "libby", "libby"]
    assert after.report.metrics() == unbroken.report.metrics()
    assert after.pictures == unbroken.pictures
    evaluate(job, benchmark_of_two, settings=settings)  # nothing is left of one that is complete
    assert scored[3:] == ["dog", "libby"]


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["k-means", "spectral"])
def test_a_clustering_of_dino_keys_is_scored_like_a_model(tmp_path: Path, algorithm: str) -> None:
    keys = DinoKeys(channels=64, num_blocks=2, num_heads=1)  # random, so that the scores mean nothing
    save_file(keys.vit.state_dict(), tmp_path / "dino.safetensors")
    benchmark = open_benchmark("davis16", str(write_davis(tmp_path / "davis", {"square": square_clip(4)})))
    baseline = ClusteringBaseline(algorithm=algorithm, num_segments=2)  # type: ignore[arg-type]
    merging = MergingFeatures(weights=str(tmp_path / "dino.safetensors"))
    job = EvaluationJob(model_uri="", baseline=baseline, merging=merging, num_pictured=0)
    report = evaluate(job, benchmark).report
    assert (report.model.experiment, report.model.num_segments) == (f"{algorithm}-2", 2)
    assert len(report.sequences[0].choices[GROUND_TRUTH_PER_FRAME]) == 4
    with pytest.raises(GwmError, match="needs its weights"):
        evaluate(replace(job, merging=MergingFeatures()), benchmark)
