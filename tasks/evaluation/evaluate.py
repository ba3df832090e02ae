"""Scores a model on a benchmark: in this process, or one sequence per Ray actor call.

Labels are read here and nowhere else, and nothing that is decided from them flows back: the label-free scores are
the headline, everything that saw an annotation is marked so.
"""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from model.foreground.features import FeatureSource
from model.methods.dino_clustering import KeyClustering
from model.video.chunk import Networks
from model.video.predictor import VideoPredictor
from tasks.base.errors import GwmError
from tasks.base.settings import Settings
from tasks.compute.devices import usable_device
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkSequence
from tasks.evaluation.files import FinishedSequences
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.page import PictureRow, render_report
from tasks.evaluation.report import IMPORTED, LAST_STEP, EvaluatedModel, EvaluationReport
from tasks.evaluation.scores import LABEL_FREE
from tasks.evaluation.sequence import SequenceResult, evaluate_sequence
from tasks.evaluation.stills import at_network_size, choose_network_size
from tasks.prediction.spec import LoadedPredictor
from tasks.prediction.workers import WorkerDiedError, map_items
from tasks.registry.model_files import read_description, read_experiment
from tasks.registry.runs import MetricPoint, find_run
from tasks.storage.location import location
from tasks.training.adaptation import AdaptationRecord
from tasks.visualisation.pages import data_uri
from tasks.weights.features import build_features

# on a page of still images: the worst, and a few of the best
_IMAGES_DRAWN = 48
_BEST_DRAWN = 3


@dataclass(frozen=True, kw_only=True)
class Evaluation:
    """Numbers and pictures of one evaluation, by sequence: pictures, worst frame first, and what adaptation did."""

    report: EvaluationReport
    pictures: dict[str, tuple[PictureRow, ...]]
    adaptations: dict[str, AdaptationRecord] = field(default_factory=dict)

    def to_json(self) -> str:
        """Return the numbers as JSON."""
        return json.dumps(self.report.document(), indent=1)

    def to_html(self) -> str:
        """Return the report as one self-contained page."""
        return render_report(self.report, self.pictures)

    def middle_frames(self) -> dict[str, dict[str, str]]:
        """Return pictures of the middle frame of each sequence, as data URIs by title: the same frame for any model."""
        middle = {sequence.name: sequence.frames[sequence.middle] for sequence in self.report.sequences}
        return {
            name: {title: data_uri(tile) for title, tile in row.tiles.items()}
            for name, rows in self.pictures.items()
            for row in rows
            if row.frame == middle[name]
        }


class SequenceScorer:
    """Scores one sequence or still image per call. The first call loads the features or the baseline."""

    def __init__(self, job: EvaluationJob, of_images: bool = False) -> None:
        self._job = job
        self._of_images = of_images
        self._prepared: tuple[LoadedPredictor, FeatureSource | None] | None = None

    def __call__(self, loaded: LoadedPredictor, sequence: BenchmarkSequence) -> SequenceResult:
        """Score one sequence, after adapting the model to it if the job asks for that."""
        loaded, features = self._prepared = self._prepared or self._prepare(loaded)
        predictor, record = loaded.for_clip(sequence.footage)
        result = evaluate_sequence(predictor, sequence, features=features, num_pictured=self._job.num_pictured)
        return replace(result, adaptation=record)

    def _prepare(self, loaded: LoadedPredictor) -> tuple[LoadedPredictor, FeatureSource | None]:
        job = self._job
        own = loaded.predictor.networks
        if job.baseline is None:
            features = build_features(job.merging, device=str(own.device))
            return loaded, at_network_size(job.network_size, job.preset, features)[1] if self._of_images else features
        keys = build_features(replace(job.merging, name="dino"), device=str(own.device))
        method = KeyClustering(keys, algorithm=job.baseline.algorithm, num_segments=job.baseline.num_segments)
        networks = Networks(segmenter=method, flow_estimator=own.flow_estimator, device=own.device)
        return replace(loaded, predictor=VideoPredictor(loaded.spec.config, networks)), None  # it returns its features


def evaluate(
    job: EvaluationJob,
    benchmark: Benchmark,
    *,
    settings: Settings | None = None,
    parallel: int | None = None,
    reference: str | None = None,
    on_progress: Callable[[int, int, str], None] = lambda done, total, note: None,
) -> Evaluation:
    """Score a model on every sequence or still image of a benchmark.

    An evaluation that was cut short less than a day ago goes on with the sequences that are left.

    parallel: Ray actors to spread the sequences over; None scores in this process, without Ray.
    reference: how the user named the model; None takes its address.
    on_progress: called with how many sequences are scored, of how many, and J of the last one.
    Raises ModelNotFoundError, FootageError for a sequence that can not be scored, GwmError when a worker dies: an
    average over fewer sequences than asked for would not be the number it claims to be.
    """
    started = time.monotonic()
    benchmark = replace(benchmark, notes=benchmark.notes + check_annotations(benchmark))
    model = _describe_baseline(job) if job.baseline else describe_model(job.model_uri, reference)
    evaluates_at_full_size = (
        job.baseline is None and read_experiment(location(job.model_uri)).method.evaluates_at_full_size
    )
    job = replace(
        job, network_size=choose_network_size(job.network_size, evaluates_at_full_size=evaluates_at_full_size)
    )
    settings = settings or Settings()
    inputs = (job, job.spec().digest, model.weights_sha256, benchmark.name, benchmark.root)
    finished = FinishedSequences(settings.home_path, *inputs)
    results = _score_all(job, benchmark, settings, parallel, finished, on_progress)
    finished.forget()
    report = EvaluationReport(
        job=job,
        benchmark=benchmark,
        model=model,
        sequences=tuple(result.scores for result in results),
        created=datetime.now(UTC).isoformat(timespec="seconds"),
        seconds=time.monotonic() - started,
    )
    return Evaluation(
        report=report,
        pictures={result.scores.name: result.rows for result in results if result.rows},
        adaptations={result.scores.name: result.adaptation for result in results if result.adaptation},
    )


def _score_all(
    job: EvaluationJob,
    benchmark: Benchmark,
    settings: Settings,
    parallel: int | None,
    finished: FinishedSequences,
    on_progress: Callable[[int, int, str], None],
) -> list[SequenceResult]:
    """Return the result of every sequence, in the benchmark's order."""
    known = map(finished.read, [sequence.name for sequence in benchmark.sequences])
    found = {result.scores.name: result for result in known if result is not None}
    left = [sequence for sequence in benchmark.sequences if sequence.name not in found]

    def collect(sequence: BenchmarkSequence, result: SequenceResult | BaseException) -> None:
        name = sequence.name
        protocol = benchmark.family.headline_protocol
        if isinstance(result, GwmError) and not isinstance(result, WorkerDiedError):
            raise result
        if isinstance(result, BaseException):
            raise GwmError(f"{name} could not be scored: {result}") from result
        found[name] = result
        j = result.scores.mean("J", protocol, LABEL_FREE)
        finished.keep(result)
        if benchmark.family.of_images:
            _drop_middling_pictures(found)
        on_progress(len(found), len(benchmark.sequences), f"{name} J {j:.3f}")

    of_images = benchmark.family.of_images
    reads = {"the benchmark": [each.footage.uri for each in left]}
    spec = job.spec(of_images=of_images)
    scorer = SequenceScorer(job, of_images)
    limit = min(parallel or 0, len(left))
    map_items(
        spec,
        left,
        scorer,
        collect,
        settings,
        limit=limit,
        device=usable_device(job.device),
        reads=reads,
        purpose="evaluation",
    )
    return [found[sequence.name] for sequence in benchmark.sequences]


def _drop_middling_pictures(found: dict[str, SequenceResult]) -> None:
    """Keep the pictures of the worst images and of a few of the best: a page can not show thousands."""
    drawn = [result for result in found.values() if result.rows]
    if len(drawn) > _IMAGES_DRAWN:
        drawn.sort(key=lambda result: (result.scores.values("J", LABEL_FREE), result.scores.name))
        middling = drawn[_IMAGES_DRAWN - _BEST_DRAWN]
        found[middling.scores.name] = replace(middling, rows=())


def describe_model(model_uri: str, reference: str | None = None) -> EvaluatedModel:
    """Return what reports say of the model in a folder; ``reference``: how the user named it, None for its address.

    Raises ModelNotFoundError when there is none.
    """
    place = location(model_uri)
    description = read_description(place)
    experiment = description["experiment"]
    provenance = description["provenance"]
    roles = description.get("segment_roles", {})  # not in models of earlier releases
    return EvaluatedModel(
        reference=reference or place.uri,
        weights_sha256=description["weights_sha256"],
        experiment=experiment["name"],
        num_segments=experiment["method"]["num_segments"],
        step=provenance["step"],
        training_id=provenance["training_id"],
        dataset_uri=provenance["dataset_uri"],
        dataset_version=provenance["dataset_version"],
        joint_datasets=tuple(f"{pin['uri']} version {pin['version']}" for pin in provenance.get("joint_datasets", ())),
        mlflow_run_id=provenance["mlflow_run_id"],
        # only an earlier release could choose another checkpoint than the last, and then it says so
        checkpoint=provenance.get("checkpoint") or (IMPORTED if provenance["step"] is None else LAST_STEP),
        num_parameters=description.get("num_parameters"),
        training_seconds=provenance.get("training_seconds"),
        object_segment=roles.get("object_segment"),
        segment_statistics=roles.get("evidence", {}),
    )


def _describe_baseline(job: EvaluationJob) -> EvaluatedModel:
    assert job.baseline is not None  # callers ask for baselines only
    return EvaluatedModel(
        reference=f"{job.baseline.name} on {job.merging.weights}",
        weights_sha256=job.merging.sha256 or "",
        experiment=job.baseline.name,
        num_segments=job.baseline.num_segments,
        checkpoint="none: nothing is trained",
    )


def log_evaluation(evaluation: Evaluation, settings: Settings) -> str | None:
    """Log the averages, the JSON and the page to the MLflow run that trained the model; return the run's id.

    Returns None for a model that no run is known of: it has none, or was trained with another MLflow.
    """
    report = evaluation.report
    run = find_run(settings, report.model.mlflow_run_id) if report.model.mlflow_run_id else None
    if run is None:
        return None
    kind = "adapted/" if evaluation.adaptations else ""  # beside the scores of the model as it is, not over them
    refined = f"crf-{report.job.crf}/" if report.job.crf else ""  # in the names of metrics already
    refined = "sam2/" if report.job.preset.supervised_model else refined
    step = report.model.step or 0
    now = time.time_ns() // 1_000_000
    run.send(
        [
            MetricPoint(key=f"{kind}{key}", value=value, step=step, timestamp_ms=now)
            for key, value in report.metrics().items()
        ]
    )
    with tempfile.TemporaryDirectory(prefix="gwm_evaluation_") as folder:
        (Path(folder) / "scores.json").write_text(evaluation.to_json())
        (Path(folder) / "report.html").write_text(evaluation.to_html())
        run.log_folder(Path(folder), f"evaluation/{kind}{refined}{report.benchmark.name}")
    return run.run_id
