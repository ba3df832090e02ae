"""The comparison of a challenger with a baseline: the same held-out excerpts, the shipped predictor, and no labels."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial

import numpy as np

from model.metrics.quality import Masks, agreement
from tasks.compute import select_device
from tasks.dataset import DatasetPin, open_dataset
from tasks.dataset.gate_cache import evict_unused, measurements_file
from tasks.prediction import PredictorSpec, instances_of, preset_of_method
from tasks.promotion._cues import MIN_AREA, CueExtractor, score_masks
from tasks.promotion._evidence import Evidence, MaskMeasures, Measure, MeasuredClip
from tasks.promotion._excerpts import MIN_EXCERPTS, Excerpt, Known, Segmented, choose_excerpts, segment_excerpts
from tasks.registry import NO_MODEL, ModelFiles, load_model, read_model_files
from tasks.settings import Settings
from tasks.training import (
    TEACHERS,
    Reference,
    TrainingPlan,
    detection_quality,
    plan_training,
    teacher_key,
    window_objects,
)

MAX_AREA = 0.8
"""A mask that covers a larger fraction of the frame counts as full."""

Model = ModelFiles | None
"""None is the default pipeline."""
OnProgress = Callable[[int, int], None]


@dataclass(frozen=True, kw_only=True, eq=False)
class ComparedClip:
    """The masks behind a ``MeasuredClip``."""

    excerpt: Excerpt
    challenger: Segmented
    baseline: Segmented
    measured: MeasuredClip


class Comparison:
    """Scores a challenger and its baselines by mask quality. Each model segments the excerpts once."""

    max_excerpts = 48
    num_scored = 8
    shows_single_images = True

    def __init__(
        self,
        challenger: ModelFiles,
        plan: TrainingPlan,
        pins: Sequence[DatasetPin],
        settings: Settings,
        on_progress: OnProgress = lambda done, total: None,
        *,
        is_decisive: bool = True,
        known: Known | None = None,
    ) -> None:
        """Choose the excerpts; only a few unless the challenger's promotion depends on the outcome."""
        self.challenger = challenger
        self.device = select_device(settings)
        limit = self.max_excerpts if is_decisive else MIN_EXCERPTS
        self.excerpts, self._is_held_out = choose_excerpts(
            plan, pins, max_excerpts=limit, num_scored=self.num_scored, known=known
        )
        self._plan = plan
        self._settings = settings
        self._is_decisive = is_decisive
        self._on_progress = on_progress
        self._num_done = 0
        self._segmented = dict[str, list[Segmented]]()
        self._used_files = [measurements_file(each.segmented) for each in self.excerpts]

    def baseline_for(self, champion: Model) -> Model:
        """Return what the challenger is compared with: a trained champion, or else the bundled model of its kind."""
        is_comparable = champion and self._is_trained(champion) and self._plan.can_score(champion.experiment)
        return champion if is_comparable else self._plan.baseline()

    def against(self, champion: Model) -> tuple[Evidence, list[ComparedClip]]:
        """Measure the challenger and ``baseline_for(champion)`` on the excerpts in which there is an object."""
        baseline = self.baseline_for(champion)
        clips = []
        for index, (own, other) in enumerate(zip(self.segment(self.challenger), self.segment(baseline), strict=True)):
            if self._shows_objects(index, own.masks | other.masks):
                measured = self._measure_clip(index, baseline)
                clips.append(
                    ComparedClip(excerpt=self.excerpts[index], challenger=own, baseline=other, measured=measured)
                )
        for uri in {each.window.dataset.uri for each in self.excerpts}:
            evict_unused(uri, self._used_files)
        is_lenient = not (self._plan.teacher or (clips and self._is_decisive))
        evidence = Evidence(
            has_champion=self._is_decisive,
            clips=tuple(clip.measured for clip in clips),
            held_out=self._is_held_out,
            degenerate=self._degenerate_fraction() if is_lenient else None,
            reference=self._reference,
            champion_is_teacher=baseline is None,
            champion_is_bundled=baseline is not None and baseline is not champion,
            is_stand_in=baseline is not champion and self._is_trained(champion),
        )
        return evidence, clips

    def spec(self, model: Model) -> PredictorSpec:
        """Return the predictor that ``gwm segment`` runs for a model."""
        if model is None:
            return self._default
        return PredictorSpec(preset=preset_of_method(model.experiment.method), files=model)

    def segment(self, model: Model) -> list[Segmented]:
        """Return a model's masks of all excerpts. Pseudo-labels of the same predictor and frames are reused."""
        key = repr((model.weights_sha256, model.experiment.method, model.roles)) if model else NO_MODEL
        if key not in self._segmented:
            spec = self.spec(model)
            is_teacher = model is None and TEACHERS.get(self._plan.teacher or "") == spec.preset
            is_stored = [is_teacher and each.frames == each.window.frames for each in self.excerpts]
            self._advance(sum(is_stored))
            missing = [each for each, stored in zip(self.excerpts, is_stored, strict=True) if not stored]
            self._used_files += [each.masks_file(spec) for each in missing]
            computed = iter(segment_excerpts(spec, missing, self._settings, self._advance))
            self._segmented[key] = [self._labels[n] if stored else next(computed) for n, stored in enumerate(is_stored)]
        return self._segmented[key]

    def _advance(self, count: int = 1) -> None:
        self._num_done += count
        self._on_progress(self._num_done, max(2, len(self._segmented) + 1) * len(self.excerpts))

    def _is_trained(self, model: Model) -> bool:
        if model is None or model.experiment.name == NO_MODEL:
            return False
        bundled = self._plan.baseline()
        return bundled is None or bundled.weights_sha256 != model.weights_sha256

    @cached_property
    def _default(self) -> PredictorSpec:
        """The default pipeline. Without DINOv2 it is the quick variant, which does not train on every clip."""
        return PredictorSpec.choose(quick=self._settings.features == "none")

    @cached_property
    def _labels(self) -> list[Segmented]:
        teacher = self._plan.teacher
        return [each.read_labels(teacher) for each in self.excerpts] if teacher else self.segment(None)

    @property
    def _reference(self) -> Measure:
        return "quality" if self._default.preset.pipeline.uses_objectness else "fit"

    @cached_property
    def _scorers(self) -> list[Callable[[Masks], float]]:
        extract = CueExtractor(self.device, with_features=self._reference == "quality")
        return [
            partial(score_masks, cues=extract(each.read_images, each.scored, labels.masks, each.read_changes()))
            for each, labels in zip(self.excerpts, self._labels, strict=True)
        ]

    def _shows_objects(self, index: int, found: Masks) -> bool:
        return bool(self._labels[index].masks.any() or found.any())

    def _measure_clip(self, index: int, baseline: Model) -> MeasuredClip:
        own = self.segment(self.challenger)[index].masks
        other = self.segment(baseline)[index].masks
        return MeasuredClip(
            clip=str(self.excerpts[index]),
            challenger=self._measure(index, own),
            champion=self._measure(index, other),
            rectangle=self._measure(index, centre_rectangle(own)),
            likeness=agreement(own, other),
            recording=self.excerpts[index].window.clip.video_id,
            footage=self.excerpts[index].footage,
        )

    def _measure(self, index: int, masks: Masks) -> MaskMeasures:
        """Score the masks of an excerpt. A small mask is not empty if the teacher's is as small."""
        areas = masks.mean((1, 2))
        min_areas = np.minimum(self._labels[index].masks.mean((1, 2)) / 4, MIN_AREA)
        return MaskMeasures(
            agreement=self._scorers[index](masks),
            empty=float((areas < min_areas).mean()),
            full=float((areas > MAX_AREA).mean()),
        )

    def _degenerate_fraction(self) -> float | None:
        areas = np.array([mask.mean() for each in self.segment(self.challenger) for mask in each.masks])
        return float(((areas < MIN_AREA) | (areas > MAX_AREA)).mean()) if len(areas) else None


class _TeacherComparison(Comparison):
    """Scores real-time models by their IoU with the teacher, and by how well they separate pasted objects.

    Optical flow and patches do not resolve the small objects of a static camera. The teacher's errors vary from frame
    to frame and a student can not learn them, so the better student agrees more with it.
    """

    max_excerpts = 16
    num_scored = 32
    shows_single_images = False

    @property
    def _reference(self) -> Measure:
        return "teacher"

    @cached_property
    def _scorers(self) -> list[Callable[[Masks], float]]:
        return [partial(agreement, labels.masks) for labels in self._labels]

    def _measure_clip(self, index: int, baseline: Model) -> MeasuredClip:
        window = self.excerpts[index].window
        clip = replace(super()._measure_clip(index, baseline), camera="{} at {} x {}".format(*window.camera))
        assert clip.champion
        assert self._plan.teacher
        detectors = [instances_of(load_model(each).method, self.device) for each in (self.challenger, baseline)]
        if detectors[0] is detectors[1] or not (objects := window_objects(window, teacher_key(self._plan.teacher))):
            return clip
        own, other = detection_quality(detectors, objects)
        challenger = replace(clip.challenger, instances=own)
        return replace(clip, challenger=challenger, champion=replace(clip.champion, instances=other))


COMPARISONS: dict[Reference, type[Comparison]] = {"quality": Comparison, "teacher": _TeacherComparison}
"""By ``TrainingPlan.reference``."""


def windows_to_measure(plan: TrainingPlan, pins: Sequence[DatasetPin]) -> set[str]:
    """Return the keys of the windows that a comparison segments as the teacher does, and so can share its work."""
    if not preset_of_method(plan.experiment.method).pipeline.uses_objectness:
        return set()
    excerpts, _ = choose_excerpts(plan, pins, max_excerpts=Comparison.max_excerpts, num_scored=Comparison.num_scored)
    return {each.window.key for each in excerpts if each.frames == each.window.frames}


def centre_rectangle(like: Masks) -> Masks:
    """Return masks of the same shape that cover the central half of the rows and columns, whatever they show."""
    height, width = like.shape[1:]
    masks = np.zeros_like(like)
    masks[:, height // 4 : height - height // 4, width // 4 : width - width // 4] = True
    return masks


def gather_evidence(
    folders: Sequence[str],
    dataset_uri: str,
    version: int,
    *,
    percent: int | None = None,
    device: str = "cpu",
    on_progress: OnProgress = lambda done, total: None,
) -> Evidence:
    """Compare the model in the first folder with the champion in the second, if there is one, outside a training.

    Without a teacher, ``percent`` of the videos are held out; by default, those of the challenger's training.
    """
    challenger, *others = map(read_model_files, folders)
    plan = plan_training(challenger.experiment)
    if percent is not None and not plan.teacher:
        data = plan.experiment.data.model_copy(update={"held_out_percent": percent})
        plan = plan_training(plan.experiment.model_copy(update={"data": data}))
    pins = [open_dataset(dataset_uri, version).pin]
    settings = Settings().model_copy(update={"device": device})
    comparison = COMPARISONS[plan.reference](challenger, plan, pins, settings, on_progress, is_decisive=bool(others))
    return comparison.against(others[0] if others else None)[0]


def measure_collapse(folder: str, dataset_uri: str, version: int, *, device: str = "cpu") -> Evidence:
    """Return evidence by which a model is rejected only if it has collapsed."""
    return gather_evidence([folder], dataset_uri, version, device=device)
