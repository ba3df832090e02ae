"""The verdict on a training: its one comparison, as a record and a page in its run folder and in MLflow.

The page shows the masks before and after the training, and what the new model added and removed.
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from statistics import fmean
from typing import NamedTuple

import cv2
import numpy as np
import torch
from pydantic import TypeAdapter

from model.masks.resize import resize_fast, resize_nearest
from model.masks.shapes import Image, Mask
from model.masks.soft import roi_slices
from model.video.cache import MeasurementCache
from model.video.cues.trained import rois_around
from tasks.annotations.pictures import COLOURS, errors_picture
from tasks.base.errors import ConfigError, InputError, StorageError
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.promotion.annotated import ScoredFrame
from tasks.promotion.compare import ComparedClip, Comparison, Model
from tasks.promotion.decide import Outcome, describe, find_collapse, find_loss, is_better, outcome_of
from tasks.promotion.evidence import BenchmarkScores, Evidence, GateRule
from tasks.promotion.excerpts import Known
from tasks.promotion.ledger import trained_state
from tasks.registry.model_files import load_model, read_model_files
from tasks.registry.registry import resolve_model
from tasks.registry.runs import open_run
from tasks.registry.versions import find_version, list_models
from tasks.storage.location import location
from tasks.training.driver.train import TrainingResult
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.run_folder import RunFolder
from tasks.visualisation.pages import jpeg_data_uri, render, scatter
from tasks.visualisation.pictures import objects_overlay, overlay

logger = logging.getLogger(__name__)

_RECORD = "verdict"
_FORMAT = 5
_PAGE = "training.html"
_FRAMES_TAG = "gwm.dataset_frames"
_GAIN_TAG = "gwm.gain_over_baseline"
_MAX_VERSIONS = 30

ADDED = (0, 200, 255)
REMOVED = (255, 160, 0)
_KEPT = (255, 255, 255)
_HEIGHT_PX = 256
_MAX_SINGLE_IMAGES = 8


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


class Row(NamedTuple):
    """Pictures of a frame as data URIs, and the gain of its clip in points."""

    title: str
    pictures: list[str]
    gain: float | None = None


class _Version(NamedTuple):
    name: str
    num_frames: int
    gain: float


def judge_training(
    result: TrainingResult,
    settings: Settings,
    on_progress: OnProgress = no_progress,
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
        labelled = None if benchmark else comparison.by_labels(current)
        evidence, clips = (labelled[0], []) if labelled else comparison.against(current)
        baseline = comparison.baseline_for(current)
        head = plan.bundled() if plan.producer and not baseline else None
        verdict = _conclude(replace(evidence, benchmark=benchmark), (run.root / _PAGE).uri)
        num_frames = sum(each.num_frames for each in datasets)
        task = ". The task was the main subject, as with --subject" * plan.experiment.is_for_subject
        verdict = replace(verdict, sentence=verdict.sentence + task, champion=champion, num_frames=num_frames)
        _write_page(verdict, result, settings, comparison, clips, labelled[1] if labelled else [], baseline, head)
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
    labelled: Sequence[ScoredFrame],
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
        measures=verdict.evidence.measures_by_camera(),
        has_head=bool(result.choice or head),
        min_gain=100 * GateRule().min_gain,
        videos=video_rows(clips, verdict.evidence),
        labelled=labelled_rows(labelled),
        error_colours=COLOURS,
        num_labelled_frames=comparison.challenger.experiment.labels.num_frames,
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
            record.log_metrics(verdict.evidence.metrics())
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


def video_rows(clips: Sequence[ComparedClip], evidence: Evidence) -> list[Row]:
    """Show a frame of each clip: first those with objects that only the model finds, then the largest differences."""
    rows = []
    new_px = {clip: np.array(list(map(_new_area_px, clip.baseline.masks, clip.challenger.masks))) for clip in clips}
    for clip in sorted(clips, key=lambda clip: (-new_px[clip].max(), -abs(evidence.gain_of(clip.measured)))):
        changed_px = (clip.challenger.masks ^ clip.baseline.masks).sum((1, 2))
        index = int((new_px[clip] if new_px[clip].any() else changed_px).argmax())
        frame = clip.excerpt.scored[index]
        before, after = (each.ids[clip.excerpt.tracked.index(frame)] for each in (clip.baseline, clip.challenger))
        pictures = _pictures(clip.excerpt.read_images([frame])[0], before, after)
        rows.append(Row(_title(clip, frame), pictures, 100 * evidence.gain_of(clip.measured)))
    return rows


def labelled_rows(frames: Sequence[ScoredFrame]) -> list[Row]:
    """Show the errors of both models in the labelled frames where the new one has most."""
    rows = []
    for each in sorted(frames, key=lambda each: -each.counts()[0].num_errors())[:_MAX_SINGLE_IMAGES]:
        (image,) = each.excerpt.read_images([each.frame.index])
        own, other = each.counts()
        pictures = (errors_picture(image, each.frame.objects, ids) for ids in (each.baseline, each.challenger))
        uris = [jpeg_data_uri(picture, height=len(picture)) for picture in pictures]
        rows.append(Row(str(each.frame), uris, 100 * (own.mean_f1 - other.mean_f1)))
    return rows


def single_image_rows(comparison: Comparison, clips: Sequence[ComparedClip], earlier: Model) -> list[Row]:
    """Show both models on one frame of the first clips, without the video around it."""
    if not clips or comparison.challenger.experiment.method.predictor == "student":
        return []
    predictors = [comparison.spec(each).load(comparison.device).predictor for each in (earlier, comparison.challenger)]
    rows = []
    with suppress(InputError):  # a model of optical flow refuses single images
        for clip in clips[:_MAX_SINGLE_IMAGES]:
            frame = clip.excerpt.scored[int(clip.baseline.masks.sum((1, 2)).argmax())]
            (image,) = clip.excerpt.read_images([frame])
            cache = MeasurementCache()
            before, after = (next(each.with_cache(cache).predict([image])).mask for each in predictors)
            rows.append(Row(_title(clip, frame), _pictures(image, before, after)))
    return rows


def difference_picture(image: Image, before: Mask, after: Mask) -> Image:
    """Colour the added and the removed pixels on a dark grey copy of the image."""
    grey = cv2.cvtColor(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) // 2, cv2.COLOR_GRAY2RGB)
    picture = overlay(grey, before & after, colour=_KEPT, opacity=0.25)
    picture[after & ~before] = ADDED
    picture[before & ~after] = REMOVED
    return picture


def _new_area_px(before: Mask, after: Mask) -> int:
    """Return the area of the regions that touch no mask of the baseline."""
    labels = cv2.connectedComponents(after.astype(np.uint8))[1]
    return int(np.count_nonzero(after & ~np.isin(labels, labels[before])))


def _title(clip: ComparedClip, frame: int) -> str:
    return f"{clip.excerpt.window.clip.clip}, frame {frame}"


def _pictures(image: Image, before: np.ndarray, after: np.ndarray) -> list[str]:
    """Draw two masks or label maps and their difference, zoomed in on the objects."""
    roi = rois_around([torch.from_numpy((before > 0) | (after > 0)).float()], 1.0)[0]
    half = (roi[2:] - roi[:2]).max() / 2  # keeps the frame's aspect ratio
    centre = ((roi[:2] + roi[2:]) / 2).clamp(half, 1 - half)
    roi = torch.cat([centre - half, centre + half])
    size = (_HEIGHT_PX, max(1, _HEIGHT_PX * image.shape[1] // image.shape[0]))
    crop = resize_fast(np.ascontiguousarray(image[roi_slices(image.shape, roi)]), size)
    old, new = (resize_nearest(ids[roi_slices(ids.shape, roi)].astype(np.uint16), size) for ids in (before, after))
    pictures = [objects_overlay(crop, ids, numbered=False) for ids in (old, new)]
    pictures.append(difference_picture(crop, old > 0, new > 0))
    return [jpeg_data_uri(picture, height=_HEIGHT_PX) for picture in pictures]
