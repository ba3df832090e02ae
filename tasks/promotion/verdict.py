"""The verdict on a training: its one comparison, as a record and a page in its run folder and in MLflow."""

from __future__ import annotations

import logging
import shlex
from dataclasses import dataclass, replace
from statistics import fmean
from typing import NamedTuple

from pydantic import TypeAdapter

from tasks.base.errors import ConfigError, StorageError
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.promotion.compare import ComparedClip, Comparison, Model, OnProgress
from tasks.promotion.decide import Outcome, describe, find_collapse, find_loss, is_better, outcome_of
from tasks.promotion.evidence import BenchmarkScores, Evidence, GateRule
from tasks.promotion.excerpts import Known
from tasks.promotion.ledger import trained_state
from tasks.promotion.metrics import log_measures, measures_by_camera
from tasks.promotion.pictures import ADDED, REMOVED, single_image_rows, video_rows
from tasks.registry.model_files import load_model, read_model_files
from tasks.registry.registry import resolve_model
from tasks.registry.runs import open_run
from tasks.registry.versions import find_version, list_models
from tasks.storage.location import location
from tasks.training.driver.train import TrainingResult
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.run_folder import RunFolder
from tasks.visualisation.pages import render, scatter

logger = logging.getLogger(__name__)

_RECORD = "verdict"
_FORMAT = 4
_PAGE = "training.html"
_FRAMES_TAG = "gwm.dataset_frames"
_GAIN_TAG = "gwm.gain_over_baseline"
_MAX_VERSIONS = 30


@dataclass(frozen=True, kw_only=True)
class Verdict:
    """The outcome of a training.

    Attributes:
        has_paid: whether the model's video masks are better than the baseline's.
        page: URI of the page with the frames.
        evidence: the comparison with the baseline, on which the gate decides.
        num_frames: in the datasets of the training.
        outcome: of that comparison; None in a record of format 1.
        champion: the reference of the champion at that time.
    """

    has_paid: bool
    sentence: str
    page: str
    evidence: Evidence | None = None
    num_frames: int = 0
    outcome: Outcome | None = None
    champion: str | None = None

    @property
    def gain(self) -> float | None:
        """By how many points of 100 the model's mean score exceeds the baseline's."""
        return 100 * fmean(self.evidence.gains) if self.evidence and self.evidence.gains else None


class _Version(NamedTuple):
    name: str
    num_frames: int
    gain: float


def judge_training(
    result: TrainingResult,
    settings: Settings,
    on_progress: OnProgress = lambda done, total: None,
    *,
    plan: TrainingPlan | None = None,
    champion: str | None = None,
    benchmark: BenchmarkScores | None = None,
    is_decisive: bool = False,
) -> Verdict:
    """Compare a finished model with its baseline. The same call later reads the verdict, and repeats the upload.

    Args:
        plan: of the training, with its sample; None draws the sample again.
        champion: reference of the model in use. If that is this model, the verdict that promoted it stands.
        benchmark: labelled scores of both models, which then decide.
        is_decisive: the outcome decides the promotion, even if the plan would accept any first model.
    """
    run = RunFolder(root=location(result.model_uri).parent)
    model = read_model_files(result.model_uri)
    plan = plan or plan_training(model.experiment)
    is_decisive = is_decisive or plan.must_beat_no_model
    verdict = read_verdict(result)
    if champion and champion == result.reference:
        champion = verdict.champion if verdict else None
    seen = (
        verdict and verdict.evidence and (verdict.champion, verdict.evidence.benchmark, verdict.evidence.has_champion)
    )
    if verdict is None or seen != (champion, benchmark, is_decisive):
        pins = load_model(model).provenance.datasets
        datasets = [open_dataset(pin.uri, pin.version) for pin in pins]
        known = _known_to(champion, datasets[0], settings)
        comparison = Comparison(model, plan, pins, settings, on_progress, is_decisive=is_decisive, known=known)
        current = read_model_files(str(resolve_model(champion, settings))) if champion else None
        evidence, clips = comparison.against(current)
        baseline = comparison.baseline_for(current)
        head = plan.bundled() if plan.producer and not baseline else None
        verdict = _conclude(replace(evidence, benchmark=benchmark), (run.root / _PAGE).uri)
        num_frames = sum(each.num_frames for each in datasets)
        verdict = replace(verdict, champion=champion, num_frames=num_frames)
        _write_page(verdict, result, settings, comparison, clips, baseline, head)
        run.write(_RECORD, {**TypeAdapter(Verdict).dump_python(verdict, mode="json"), "format": _FORMAT})
    if result.run_id is not None:
        _upload(verdict, result.run_id, settings)
    return verdict


def _known_to(champion: str | None, dataset: DatasetSnapshot, settings: Settings) -> Known | None:
    if champion is None or not champion.startswith("models:/"):
        return None
    then = trained_state(find_version(champion, settings), dataset, settings)
    return Known.of(dataset, then) if then else None


def read_verdict(result: TrainingResult) -> Verdict | None:
    """Return the stored verdict of a training; None if it has none, or only one by an earlier release's score."""
    run = RunFolder(root=location(result.model_uri).parent)
    stored = run.read(_RECORD, known=_FORMAT) or {}
    if "outcome" not in stored:
        return None
    return TypeAdapter(Verdict).validate_python({**stored, "page": (run.root / _PAGE).uri})


def _conclude(evidence: Evidence, page: str) -> Verdict:
    rule = GateRule()
    outcome = outcome_of(evidence, rule)
    sentence = describe(evidence, rule)
    if collapse := find_collapse(evidence, rule):
        sentence += f". The model has collapsed: {collapse}"
    elif outcome != "worse" and (loss := find_loss(evidence, rule)):
        sentence += f"; but {loss}"
    return Verdict(has_paid=is_better(evidence, rule), sentence=sentence, page=page, evidence=evidence, outcome=outcome)


def _write_page(
    verdict: Verdict,
    result: TrainingResult,
    settings: Settings,
    comparison: Comparison,
    clips: list[ComparedClip],
    baseline: Model,
    head: Model,
) -> None:
    assert verdict.evidence
    versions = _earlier_versions(result, settings)
    if versions and verdict.gain is not None:
        versions.append(_Version("this one", verdict.num_frames, verdict.gain))
    page = render(
        _PAGE,
        title=f"Training of {result.registered_as or comparison.challenger.experiment.name}",
        verdict=verdict,
        choice=result.choice,
        warning=comparison.warning,
        num_trained_recordings=comparison.num_trained_recordings(clips),
        num_recordings=len({clip.measured.recording for clip in clips}),
        measures=measures_by_camera(verdict.evidence),
        has_head=bool(result.choice or head),
        min_gain=100 * GateRule().min_gain,
        videos=video_rows(clips, verdict.evidence),
        single_images=single_image_rows(comparison, clips, baseline or head),
        before_training="the bundled head" if head else verdict.evidence.baseline,
        colours={"added": ADDED, "removed": REMOVED},
        plot=versions and scatter(versions, x_label="frames in the dataset", zero_label="its baseline"),
        command=_segment_command(result, settings),
    )
    location(verdict.page).write_bytes(page.encode())


def _segment_command(result: TrainingResult, settings: Settings) -> str:
    """A registered model is found only in the home folder of its training."""
    command = shlex.join(["gwm", "segment", "VIDEO", "--model", result.reference or result.model_uri])
    needs_home = result.reference and "home" in settings.model_fields_set and not settings.mlflow_tracking_uri
    return f"GWM_HOME={shlex.quote(str(settings.home_path))} {command}" if needs_home else command


def _upload(verdict: Verdict, run_id: str, settings: Settings) -> None:
    tags: dict[str, object] = {"gwm.verdict": verdict.sentence, _FRAMES_TAG: verdict.num_frames}
    if verdict.evidence and verdict.gain is not None:
        tags[_GAIN_TAG] = round(verdict.gain, 3)
        if verdict.evidence.is_against_no_model:
            tags["gwm.gain_over_no_model"] = tags[_GAIN_TAG]
    try:
        record = open_run(settings, run_id)
        record.log_file(f"report/{_PAGE}", location(verdict.page).read_bytes())
        record.set_tags(tags)
        if verdict.evidence:
            log_measures(record, verdict.evidence)
    except (StorageError, ConfigError) as error:
        logger.warning("the training's page is not in MLflow; run the command again: %s", error)


def _earlier_versions(result: TrainingResult, settings: Settings) -> list[_Version]:
    """Return the verdicts on the other versions of the same name; none while MLflow is unreachable."""
    try:
        models = list_models(settings, name=result.registered_as)[-_MAX_VERSIONS:] if result.registered_as else ()
        tags = {each.version: open_run(settings, each.run_id).tags() for each in models if each.run_id}
    except StorageError:
        return []
    return [
        _Version(f"v{number}", int(found[_FRAMES_TAG]), float(found[_GAIN_TAG]))
        for number, found in tags.items()
        if _GAIN_TAG in found and number != result.registered_version
    ]
