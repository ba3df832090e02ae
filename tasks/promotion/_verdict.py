"""Whether a training paid: the model against using none, as a sentence and a page, in its run folder and in MLflow."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass, replace
from statistics import fmean
from typing import NamedTuple

from pydantic import TypeAdapter

from model.masks import resize_fast
from tasks.compute import select_device
from tasks.dataset import open_dataset
from tasks.distillation import compare_with_teacher
from tasks.errors import ConfigError, StorageError
from tasks.promotion._clips import SegmentedClip
from tasks.promotion._decide import MEASURES, Evidence, GateRule, decide
from tasks.promotion._measures import COLLAPSE_CHECK_CLIPS, compare_models
from tasks.registry import ModelFiles, list_models, load_model, open_run, read_experiment
from tasks.settings import Settings
from tasks.storage import location
from tasks.training import RunFolder, TrainingResult, plan_training
from tasks.visualisation.pages import jpeg_data_uri, render, scatter
from tasks.visualisation.pictures import contact_sheet, overlay

logger = logging.getLogger(__name__)

_RECORD, _EVIDENCE, _PAGE = "verdict", "evidence", "training.html"
_FRAMES_TAG, _GAIN_TAG = "gwm.dataset_frames", "gwm.gain_over_no_model"
_PICTURE_HEIGHT, _MAX_VERSIONS = 240, 30


@dataclass(frozen=True, kw_only=True)
class Verdict:
    """The outcome of a training.

    Attributes:
        page: URI of the page with the frames.
        evidence: the comparison with using no model, or of a student with the bundled one; None for a legacy student.
        num_frames: in the datasets of the training.
    """

    has_paid: bool
    sentence: str
    page: str
    evidence: Evidence | None = None
    num_frames: int = 0

    @property
    def gain(self) -> float | None:
        """By how many points of 100 the model's mean score exceeds that of no model."""
        clips = self.evidence.clips if self.evidence else ()
        gains = [clip.challenger.agreement - clip.champion.agreement for clip in clips if clip.champion]
        return 100 * fmean(gains) if gains else None


class _Version(NamedTuple):
    name: str
    num_frames: int
    gain: float


def judge_training(
    result: TrainingResult, settings: Settings, on_progress: Callable[[int, int], None] = lambda done, total: None
) -> Verdict:
    """Compare a finished model with using none, once. A later call reads the stored verdict, and repeats the upload."""
    run, adapter = RunFolder(root=location(result.model_uri).parent), TypeAdapter(Verdict)
    if (plan := plan_training(read_experiment(run.model))).reference == "teacher":  # which always agrees with itself
        return _judge_student(run, result, settings, plan.bundled())
    if run.read(_RECORD) is None:
        run.write(_RECORD, adapter.dump_python(_judge(run, result, settings, on_progress), mode="json"))
    verdict = replace(adapter.validate_python(run.read(_RECORD)), page=(run.root / _PAGE).uri)
    if result.run_id is not None:
        try:
            record = open_run(settings, result.run_id)
            record.log_file(f"report/{_PAGE}", (run.root / _PAGE).read_bytes())
            gain = {} if verdict.gain is None else {_GAIN_TAG: round(verdict.gain, 3)}
            record.set_tags({"gwm.verdict": verdict.sentence, _FRAMES_TAG: verdict.num_frames, **gain})
        except (StorageError, ConfigError) as error:
            logger.warning("the training's page is not in MLflow; run the command again: %s", error)
    return verdict


def _judge_student(run: RunFolder, result: TrainingResult, settings: Settings, bundled: ModelFiles | None) -> Verdict:
    if bundled is None:
        report = compare_with_teacher(result, settings)
        return Verdict(has_paid=report.has_paid, sentence=report.sentence, page=report.page)
    adapter, device = TypeAdapter(Evidence), select_device(settings)
    if run.read(_EVIDENCE) is None:
        models = [load_model(each, device=device) for each in (run.model, bundled)]
        measured = compare_models(models, models[0].provenance.datasets, 0, device)
        run.write(_EVIDENCE, adapter.dump_python(measured, mode="json"))
    evidence = adapter.validate_python(run.read(_EVIDENCE))
    decision = decide(evidence, GateRule())
    sentence = (
        f"training {'paid' if decision.promote else 'did not pay, so --model realtime will do'}: {decision.reason}"
    )
    agreement = fmean(clip.champion.agreement for clip in evidence.clips if clip.champion)
    report = compare_with_teacher(result, settings, verdict=sentence, bundled_agreement=agreement)
    return Verdict(has_paid=decision.promote, sentence=sentence + report.advice, page=report.page, evidence=evidence)


def _judge(
    run: RunFolder, result: TrainingResult, settings: Settings, on_progress: Callable[[int, int], None]
) -> Verdict:
    device, pictures = select_device(settings), list[str]()
    model = load_model(run.model, device=device)

    def on_clip(clip: SegmentedClip, done: int, total: int) -> None:
        pictures.append(_picture(clip))
        on_progress(done, total)

    pins, percent = model.provenance.datasets, model.experiment.data.held_out_percent
    evidence = compare_models([model, None], pins, percent, device, on_clip, max_clips=COLLAPSE_CHECK_CLIPS)
    decision = decide(evidence, GateRule())
    verdict = Verdict(
        has_paid=decision.promote,
        sentence=f"training {'paid' if decision.promote else 'showed no gain'}: {decision.reason}",
        page=(run.root / _PAGE).uri,
        evidence=evidence,
        num_frames=sum(open_dataset(pin.uri, pin.version).num_frames for pin in pins),
    )
    versions = _earlier_versions(result, settings)
    versions += [] if verdict.gain is None else [_Version("this one", verdict.num_frames, verdict.gain)]
    page = render(
        _PAGE,
        title=f"Training of {result.registered_as or model.experiment.name}",
        verdict=verdict,
        measure=MEASURES[evidence.reference],
        clips=list(zip(evidence.clips, pictures, strict=True)),
        versions=versions,
        plot=versions and scatter(versions, x_label="frames in the dataset", zero_label="no model"),
        model=f"models:/{result.registered_as}/{result.registered_version}" if result.registered_as else run.model.uri,
    )
    (run.root / _PAGE).write_bytes(page.encode())
    return verdict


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


def _picture(clip: SegmentedClip) -> str:
    image = resize_fast(clip.images[0], (clip.reference.shape[1], clip.reference.shape[2]))
    tiles = [overlay(image, masks[0].numpy()) for masks in reversed(clip.masks)]
    return jpeg_data_uri(contact_sheet([tiles], height=_PICTURE_HEIGHT), height=_PICTURE_HEIGHT)
