"""Flow ``evaluate-model``: score a model on a benchmark, and write the scores to tables, files, a page and MLflow."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Any

from prefect import flow, task

from pipelines.masks import choose_predictor, progress_position
from pipelines.runtime.environment import load_settings
from pipelines.runtime.parameters import CrfName, Natural, one_of
from pipelines.runtime.progress import Progress, publish_table
from pipelines.runtime.retries import retried
from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.compute.allocation import num_cpus, select_device
from tasks.evaluation.benchmarks import BENCHMARKS, open_benchmark
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.benchmarks.types import Benchmark
from tasks.evaluation.evaluate import evaluate, log_evaluation, require_writable, work_folder, write_scores
from tasks.evaluation.job import ClusteringBaseline, EvaluationJob
from tasks.evaluation.objects import OBJECT_BENCHMARKS, evaluate_objects
from tasks.evaluation.report import EvaluationReport, with_nulls
from tasks.evaluation.scores import LABEL_FREE
from tasks.prediction.networks import baseline_preset, choose_preset
from tasks.prediction.workers import MIN_ITEMS
from tasks.registry.registry import resolve_model
from tasks.storage.location import location
from tasks.training.adaptation import AdaptationOptions
from tasks.weights.bundled import MOTION_MODEL
from tasks.weights.features import FEATURE_NAMES, MergingFeatures

logger = logging.getLogger(__name__)

BenchmarkName = Annotated[str, one_of(BENCHMARKS)]
AnyBenchmarkName = Annotated[str, one_of((*BENCHMARKS, *OBJECT_BENCHMARKS))]
FeatureSourceName = Annotated[str, one_of(FEATURE_NAMES)]

_LEAST_IMAGES_FOR_RAY = 64  # with fewer images, starting Ray costs more than it saves
_IMAGES_LISTED = 20  # the worst ones; the JSON has all

_OF_SUBJECTS = ("davis16",)
"""The benchmarks that annotate only the primary object of a video."""


@flow(name="evaluate-model")
def evaluate_model(
    model: str | None,
    benchmark: AnyBenchmarkName,
    root: str,
    sequences: list[str] | None = None,
    json_file: str | None = None,
    report: str | None = None,
    features: FeatureSourceName = "decoder",
    feature_weights: str | None = None,
    feature_sha256: str | None = None,
    adapt_steps: Natural = 0,
    network_size: str = "auto",
    crf: CrfName | None = None,
    quick: bool = False,
    resting: bool = False,
    sam2: bool = False,
    footage: list[str] | None = None,
    subject: bool | None = None,
) -> dict[str, Any]:
    """Score a model on annotated sequences or still images. Labels never influence the masks of the main score.

    Args:
        model: Model reference; None scores the default pipeline of ``gwm segment``.
        benchmark: Name of the benchmark.
        root: Folder of the benchmark.
        sequences: Names of the sequences or images to score; all by default.
        json_file: Where to write the scores. They are logged to the model's MLflow run in any case.
        report: Folder for the HTML report, which is logged likewise.
        features: Features for merging segments in the ground-truth choice: decoder, colour, motion or dino.
        feature_weights: DINO weights.
        feature_sha256: SHA-256 of those weights.
        adapt_steps: Also score after this many steps of test-time adaptation to each sequence.
        network_size: Input size of the network for still images: auto, native, model, or ROWSxCOLUMNS.
        crf: Refine masks with a dense CRF before scoring: gwm or rcf. Every score records it.
        quick: Score ``gwm segment --quick``.
        resting: Score ``gwm segment --resting``.
        sam2: Score ``gwm segment --sam2``, which is not label-free. Every score records it.
        footage: With the benchmark ``labels``: the videos and photos, unless they lie among the labels.
        subject: Score ``gwm segment --subject``. By default it is used for davis16, if it applies to the model.

    Returns:
        The tables of scores and the ``headline``, which is the label-free mean J.
    """
    _require_adaptable(model, benchmark, adapt_steps)
    merging = MergingFeatures(name=features, weights=feature_weights, sha256=feature_sha256)
    _require_applicable(benchmark, merging, network_size, footage)
    require_writable(json_file, report)
    scored = (find_model(model) if model else None, model or "no model", benchmark, root, sequences)
    if subject is None:
        subject = benchmark in _OF_SUBJECTS and choose_preset(scored[0]).pipeline.uses_objectness
    how: dict[str, Any] = {"crf": crf, "quick": quick, "resting": resting, "subject": subject, "sam2": sam2}
    if benchmark in OBJECT_BENCHMARKS:
        result = score_objects(*scored, json_file, report, footage or [], **how)
    else:
        how |= {"merging": merging, "network_size": network_size}
        result = score_sequences(*scored, json_file, report, **how)
    if adapt_steps:
        adaptation = AdaptationOptions(num_steps=adapt_steps)
        page = report and f"{report}/adapted"
        adapted = score_sequences(*scored, None, page, **how, adaptation=adaptation, add_to=json_file)
        result = join_adapted(result, adapted)
    publish_scores(result)
    return result


def require_benchmark(benchmark: str | None, root: str | None) -> None:
    """Validate a benchmark and its annotations, if one is named, before a training starts."""
    if (benchmark is None) != (root is None):
        raise ConfigError(f"benchmark={benchmark!r}, root={root!r}: give both to score on a benchmark, or neither")
    if benchmark is not None and root is not None:
        check_annotations(open_benchmark(benchmark, root))


def _require_applicable(
    benchmark: str, merging: MergingFeatures, network_size: str, footage: list[str] | None = None
) -> None:
    """Raise ConfigError for an option that would have no effect."""
    if footage and benchmark != "labels":
        raise ConfigError(f"footage with {benchmark}: that benchmark has its own; leave it out")
    if benchmark in OBJECT_BENCHMARKS and merging != MergingFeatures():
        raise ConfigError(f"features with {benchmark}: objects are scored as gwm segment finds them; leave them out")
    if (merging.weights and merging.name != "dino") or (merging.sha256 and not merging.weights):
        raise ConfigError(f"feature weights with features={merging.name}: expected features=dino and their file or URI")
    is_of_videos = benchmark in OBJECT_BENCHMARKS or (benchmark in BENCHMARKS and not BENCHMARKS[benchmark].of_images)
    if network_size != "auto" and is_of_videos:
        raise ConfigError(f"network_size={network_size} with {benchmark}: expected still images; leave it out")


def _require_adaptable(model: str | None, benchmark: str, adapt_steps: int) -> None:
    """Raise ConfigError if test-time adaptation does not apply."""
    if not adapt_steps:
        return
    if benchmark in OBJECT_BENCHMARKS:
        raise ConfigError(f"adapt_steps={adapt_steps}: objects are scored as gwm segment finds them; leave it 0")
    if model is None:
        raise ConfigError(f"adapt_steps={adapt_steps} without a model: name a model to adapt, or leave it 0")
    if benchmark in BENCHMARKS and BENCHMARKS[benchmark].of_images:
        raise ConfigError(f"adapt_steps={adapt_steps}: still images have no motion to adapt to; leave it 0")


@task(**retried(2, 10))
def find_model(model: str) -> str:
    """Return the local folder of the model that a reference names."""
    return str(resolve_model(model, load_settings()))


@task(**retried(10))
def score_sequences(
    folder: str | None,
    reference: str,
    benchmark: str,
    root: str,
    sequences: list[str] | None,
    json_file: str | None,
    report: str | None,
    merging: MergingFeatures | None = None,
    baseline: ClusteringBaseline | None = None,
    adaptation: AdaptationOptions | None = None,
    crf: str | None = None,
    network_size: str = "auto",
    add_to: str | None = None,
    pictures_file: str | None = None,
    **flags: Any,
) -> dict[str, Any]:
    """Score every sequence or image, write the requested files, and log to MLflow.

    A ``baseline`` is scored instead of the model in ``folder``. ``add_to`` is the JSON of the unadapted model, to which
    these scores are added under ``adapted``. ``pictures_file`` gets the middle frame of each sequence as data URIs, and
    is written before the scores. ``flags`` go to ``choose_preset``.
    """
    settings = load_settings()
    opened = open_benchmark(benchmark, root, sequences)
    require_writable(json_file, report)
    job = EvaluationJob(
        model_uri=folder or str(MOTION_MODEL),
        preset=baseline_preset(crf) if baseline else choose_preset(folder, crf=crf, **flags),
        device=select_device(settings),
        merging=merging or MergingFeatures(),
        baseline=baseline,
        adaptation=adaptation,
        network_size=network_size,
    )
    name = reference if adaptation is None else f"{reference}, {adaptation.sentence}"
    parallel = scored_at_once(settings, opened)
    with Progress(f"evaluate on {benchmark}", key="evaluate") as progress:
        evaluation = evaluate(job, opened, settings=settings, parallel=parallel, reference=name, on_progress=progress)
    adaptations = {name: asdict(record) for name, record in evaluation.adaptations.items()}
    if pictures_file:
        location(pictures_file).write_bytes(json.dumps(evaluation.middle_frames()).encode())
    written = write_scores(evaluation.report.document(), evaluation.to_html, json_file, report)
    if add_to:
        document = json.loads(location(add_to).read_bytes())
        document["adapted"] = {**evaluation.report.document(), "adaptation": adaptations}
        location(add_to).write_bytes(json.dumps(document, indent=1).encode())
    return {
        "headline": evaluation.report.headline.value,
        "coverage": opened.coverage,
        "notes": list(evaluation.report.notes),
        "by_name": evaluation.report.headline_by_name(),
        "sequences": _sequence_rows(evaluation.report),
        "averages": _average_rows(evaluation.report),
        "categories": _category_rows(evaluation.report),
        "adaptations": adaptations,
        **written,
        "mlflow_run": log_evaluation(evaluation, settings),
    }


@task(**retried(10))
def score_objects(
    folder: str | None,
    reference: str,
    benchmark: str,
    root: str,
    sequences: list[str] | None,
    json_file: str | None,
    report: str | None,
    footage: Sequence[str] = (),
    **flags: Any,
) -> dict[str, Any]:
    """Segment every sequence as ``gwm segment`` does, score each object, and write the requested files.

    ``folder`` holds the model; None uses the default pipeline. ``flags`` go to ``choose_predictor``.
    """
    settings = load_settings()
    began = time.monotonic()
    loaded = choose_predictor(folder, **flags).load(select_device(settings))
    asked = (benchmark, root, sequences, loaded.digest)
    work = work_folder(settings.runs_uri or settings.home_path, *asked).uri  # workers write masks here
    in_driver = settings.ray_address and not settings.runs_uri
    if in_driver:
        logger.warning(
            "segmenting in this process: to use the cluster, set GWM_RUNS_URI to storage that its nodes share"
        )
    with Progress(f"evaluate on {benchmark}", key="evaluate") as progress:
        found = evaluate_objects(
            benchmark,
            root,
            sequences,
            loaded,
            work,
            reference=reference,
            on_progress=lambda now: progress(*progress_position(now, time.monotonic() - began)),
            settings=None if in_driver else settings,
            footage=footage,
        )
    return {
        "headline": found.headline,
        "coverage": found.coverage,
        "notes": list(found.notes),
        "sequences": with_nulls(found.summary.rows),
        "averages": with_nulls([found.summary.averages]),
        **write_scores(found.document(), found.to_html, json_file, report),
        "mlflow_run": None,
    }


def scored_at_once(settings: Settings, benchmark: Benchmark) -> int | None:
    """Return how many sequences are scored at once; None scores in this process, without Ray."""
    count = len(benchmark.sequences)
    if benchmark.family.of_images and count < _LEAST_IMAGES_FOR_RAY:
        return None
    if settings.ray_address is not None:
        return count
    at_once = min(count, settings.ray_cpus or num_cpus())
    return at_once if at_once > 1 and count >= MIN_ITEMS else None


@task(**retried(2, 10))
def publish_scores(result: dict[str, Any]) -> None:
    """Attach the scores to the flow run as tables."""
    publish_table(result["averages"], key="averages", description="Average scores by foreground choice and protocol")
    if result.get("categories"):
        publish_table(result["categories"], key="categories", description="CDnet's F-measure by category")
    publish_table(result["sequences"], key="sequences", description=f"Per sequence, {result['coverage']}")


def _sequence_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    listed = report.worst_first()[:_IMAGES_LISTED] if report.of_images else report.sequences
    rows = []
    cdnet = report.f_measures
    for sequence in listed:
        row: dict[str, Any] = {"image, worst first" if report.of_images else "sequence": sequence.name}
        if not report.of_images:
            row["frames"] = len(sequence.frames)
        for choice in report.choices:
            row[f"J {report.title(choice)}"] = sequence.mean("J", report.headline_protocol, choice)
        other = "accuracy" if report.of_images else "F"
        row[f"{other} {report.title(LABEL_FREE)}"] = sequence.mean(other, report.headline_protocol, LABEL_FREE)
        if cdnet:
            row["CDnet F-measure"] = cdnet.videos[sequence.name]
        rows.append(row)
    return with_nulls(rows)


def _category_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    cdnet = report.f_measures
    scores = [*cdnet.categories.items(), ("overall", cdnet.overall)] if cdnet else []
    return [{"category": name, f"F-measure {report.title(LABEL_FREE)}": value} for name, value in scores]


def _average_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    rows: dict[tuple[str, str], dict[str, Any]] = {}
    for score in report.scores():
        labels = "yes" if score.uses_annotations else "no"
        if score.supervised_model and not score.uses_annotations:
            labels = "in training" if report.model.num_labelled_frames else "in pretraining"
        names = {"foreground": report.title(score.foreground), "labels used": labels, "protocol": score.protocol}
        rows.setdefault((score.foreground, score.protocol), names)[score.measure] = score.value
    return with_nulls(list(rows.values()))


def join_adapted(result: dict[str, Any], adapted: dict[str, Any]) -> dict[str, Any]:
    """Put the scores after adaptation beside those before it."""
    sequences = beside_adapted(result["sequences"], adapted["sequences"])
    for row in sequences:
        skipped = adapted["adaptations"][row["sequence"]]["skipped"]
        row["adaptation"] = f"none: {skipped}" if skipped else "done"
    return {
        **result,
        "sequences": sequences,
        "averages": beside_adapted(result["averages"], adapted["averages"]),
        "categories": beside_adapted(result["categories"], adapted["categories"]),
        "adapted_headline": adapted["headline"],
        "adapted_page": adapted["page"],
        "adaptations": adapted["adaptations"],
    }


def beside_adapted(before: Sequence[Mapping[str, Any]], after: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return rows in which every score, a float or None, is followed by the one after adaptation."""
    rows = []
    for first, second in zip(before, after, strict=True):
        row: dict[str, Any] = {}
        for column, value in first.items():
            row[column] = value
            if value is None or isinstance(value, float):
                row[f"{column}, adapted"] = second[column]
        rows.append(row)
    return rows
