"""Scores a model on a benchmark, in this process or one sequence per Ray actor call, and stores the scores.

Labels are read here and nowhere else, and nothing that is decided from them flows back: the label-free scores are
the headline, everything that saw an annotation is marked so.
"""

from __future__ import annotations

import hashlib
import json
import pickle
import shutil
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from model.foreground.merging import FeatureSource
from model.methods.dino_clustering import KeyClustering
from model.video.chunk import Networks
from model.video.predictor import VideoPredictor
from tasks.base.errors import ConfigError, GwmError
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.compute.allocation import usable_device
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkSequence
from tasks.evaluation.job import ClusteringBaseline, EvaluationJob, at_network_size, choose_network_size
from tasks.evaluation.page import PictureRow, render_report
from tasks.evaluation.report import IMPORTED, LAST_STEP, EvaluatedModel, EvaluationReport
from tasks.evaluation.scores import LABEL_FREE
from tasks.evaluation.sequence import SequenceResult, evaluate_sequence
from tasks.prediction.spec import LoadedPredictor
from tasks.prediction.workers import WorkerDiedError, map_items
from tasks.registry.model_files import read_description, read_experiment
from tasks.registry.runs import find_run
from tasks.storage.location import Location, location, prove_writable
from tasks.training.adaptation import AdaptationRecord
from tasks.visualisation.pages import data_uri
from tasks.weights.features import MergingFeatures, build_features

KEPT_SECONDS = 24 * 3600.0
"""How long an unfinished evaluation can resume. After that, the benchmark's files may have changed."""

_WORK = "evaluations"
_CODE = Path(__file__).parents[2]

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
    on_progress: OnProgress = no_progress,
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
    model = _describe_baseline(job.baseline, job.merging) if job.baseline else describe_model(job.model_uri, reference)
    is_full_size = job.baseline is None and read_experiment(location(job.model_uri)).method.evaluates_at_full_size
    job = replace(job, network_size=choose_network_size(job.network_size, evaluates_at_full_size=is_full_size))
    settings = settings or Settings()
    inputs = (job, job.spec().digest, model.weights_sha256, benchmark.name, benchmark.root)
    finished = _folder_of_finished(settings.home_path, *inputs)
    results = _score_all(job, benchmark, settings, parallel, finished, on_progress)
    shutil.rmtree(finished.local_path, ignore_errors=True)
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
    finished: Location,
    on_progress: OnProgress,
) -> list[SequenceResult]:
    """Return the result of every sequence, in the benchmark's order. The folder ``finished`` keeps each as a file."""
    files = {sequence.name: finished / sequence.name for sequence in benchmark.sequences}
    found = {name: pickle.loads(file.read_bytes()) for name, file in files.items() if file.exists()}
    left = [sequence for sequence in benchmark.sequences if sequence.name not in found]
    of_images = benchmark.family.of_images

    def collect(sequence: BenchmarkSequence, result: SequenceResult | BaseException) -> None:
        if isinstance(result, GwmError) and not isinstance(result, WorkerDiedError):
            raise result
        if isinstance(result, BaseException):
            raise GwmError(f"{sequence.name} could not be scored: {result}") from result
        found[sequence.name] = result
        files[sequence.name].write_bytes(pickle.dumps(result))
        if of_images:
            _drop_middling_pictures(found)
        j = result.scores.mean("J", benchmark.family.headline_protocol, LABEL_FREE)
        on_progress(len(found), len(benchmark.sequences), f"{sequence.name} J {j:.3f}")

    map_items(
        job.spec(of_images=of_images),
        left,
        SequenceScorer(job, of_images),
        collect,
        settings,
        limit=min(parallel or 0, len(left)),
        device=usable_device(job.device),
        reads={"the benchmark": [each.footage.uri for each in left]},
        purpose="evaluation",
    )
    return [found[sequence.name] for sequence in benchmark.sequences]


def work_folder(root: str | Path, *inputs: object) -> Location:
    """Return the folder from which an evaluation resumes. The ``repr`` of each input must identify it completely."""
    return location(root) / _WORK / hashlib.sha256(repr(inputs).encode()).hexdigest()[:20]


def _folder_of_finished(home: Path, *inputs: object) -> Location:
    """Return the ``work_folder`` of these inputs and this version of the code, and delete the expired ones."""
    for folder in (home / _WORK).glob("*"):
        if time.time() - folder.stat().st_mtime > KEPT_SECONDS:
            shutil.rmtree(folder, ignore_errors=True)
    code = max(file.stat().st_mtime_ns for layer in ("model", "tasks") for file in (_CODE / layer).rglob("*.py"))
    return work_folder(home, code, *inputs)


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
    roles = description.get("segment_roles", {})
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
        checkpoint=provenance.get("checkpoint") or (IMPORTED if provenance["step"] is None else LAST_STEP),
        num_parameters=description.get("num_parameters"),
        training_seconds=provenance.get("training_seconds"),
        num_labelled_frames=experiment.get("labels", {}).get("num_frames", 0),
        object_segment=roles.get("object_segment"),
        segment_statistics=roles.get("evidence", {}),
    )


def _describe_baseline(baseline: ClusteringBaseline, keys: MergingFeatures) -> EvaluatedModel:
    return EvaluatedModel(
        reference=f"{baseline.name} on {keys.weights}",
        weights_sha256=keys.sha256 or "",
        experiment=baseline.name,
        num_segments=baseline.num_segments,
        checkpoint="none: nothing is trained",
    )


def require_writable(json_file: str | None, report: str | None) -> None:
    """Check before scoring that the results can be written; raises StorageError or ConfigError."""
    if json_file:
        if location(json_file).is_folder():
            raise ConfigError(f"scores can not be written to {json_file}, a folder: name a file, such as scores.json")
        prove_writable(location(json_file).parent)
    if report:
        prove_writable(location(report))


def write_scores(
    document: Mapping[str, Any], to_html: Callable[[], str], json_file: str | None, report: str | None
) -> dict[str, str | None]:
    """Write the scores to ``json_file`` and the page into the folder ``report``, if given; return both addresses."""
    if json_file:
        location(json_file).write_bytes(json.dumps(document, indent=1).encode())
    page = location(report) / "index.html" if report else None
    if page:
        page.write_bytes(to_html().encode())
    return {"json": json_file, "page": page.uri if page else None}


def log_evaluation(evaluation: Evaluation, settings: Settings) -> str | None:
    """Log the averages, the JSON and the page to the MLflow run that trained the model; return the run's id.

    Returns None for a model that no run is known of: it has none, or was trained with another MLflow.
    """
    report = evaluation.report
    run = find_run(settings, report.model.mlflow_run_id) if report.model.mlflow_run_id else None
    if run is None:
        return None
    kind = "adapted/" if evaluation.adaptations else ""  # beside the scores of the model as it is, not over them
    run.log_metrics({f"{kind}{key}": value for key, value in report.metrics().items()}, report.model.step or 0)
    folder = f"evaluation/{kind}" + "/".join([*report.headline.refinement, report.benchmark.name])
    run.log_file(f"{folder}/scores.json", evaluation.to_json().encode())
    run.log_file(f"{folder}/report.html", evaluation.to_html().encode())
    return run.run_id
