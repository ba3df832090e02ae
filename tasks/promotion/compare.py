"""The comparison of a challenger with a baseline: on the same held-out excerpts, by the shipped predictor."""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from model.methods.detector import DetectorConfig
from model.metrics.detection import BoxCounts
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.dataset.gate_cache import evict_unused, measurements_file
from tasks.dataset.snapshot import DatasetPin
from tasks.prediction.networks import preset_of_model
from tasks.prediction.spec import PredictorSpec
from tasks.promotion.annotated import ScoredFrame, labelled_excerpts, scored_frames
from tasks.promotion.decide import is_clear, misses_by_chance
from tasks.promotion.evidence import Evidence, GateRule, LabelScores, Measure, MeasuredClip, Purpose
from tasks.promotion.excerpts import MIN_EXCERPTS, Excerpt, Known, Segmented, choose_excerpts, segment_excerpts
from tasks.promotion.scoring import MAX_AREA, MIN_AREA, scoring_of
from tasks.registry.cameras import can_stream
from tasks.registry.model_files import ModelFiles
from tasks.registry.registry import NO_MODEL, realtime_files
from tasks.training.data.teachers import TEACHERS, head_key, teacher_key
from tasks.training.plans import TrainingPlan

Model = ModelFiles | None
"""None is the default pipeline."""


HEADS = ("cue", "objectness")
"""The values of ``MethodConfig.predictor`` of the models that run inside the default pipeline."""


@dataclass(frozen=True, kw_only=True, eq=False)
class ComparedClip:
    """The masks behind a ``MeasuredClip``."""

    excerpt: Excerpt
    challenger: Segmented
    baseline: Segmented
    measured: MeasuredClip


class Comparison:
    """Scores a challenger and its baselines by object F1 and mask quality. A model segments an excerpt only once."""

    max_excerpts = 48
    num_scored = 8

    def __init__(
        self,
        challenger: ModelFiles,
        plan: TrainingPlan,
        pins: Sequence[DatasetPin],
        settings: Settings,
        on_progress: OnProgress = no_progress,
        *,
        is_decisive: bool = True,
        known: Known | None = None,
        purpose: Purpose = "champion",
    ) -> None:
        """Choose the excerpts; only a few unless the challenger's promotion depends on the outcome."""
        self.challenger = challenger
        self.device = select_device(settings)
        limit = excerpt_limit(plan, pins) if is_decisive else MIN_EXCERPTS
        self.excerpts, self._is_held_out = choose_excerpts(
            plan, pins, max_excerpts=limit, num_scored=self.num_scored, known=known
        )
        self._plan = plan
        self._pins = pins
        self._purpose = purpose
        self._bundled = realtime_files() if purpose == "cameras" else plan.baseline()
        self._settings = settings
        self._is_decisive = is_decisive
        self._on_progress = on_progress
        self._num_compared = 0
        self._segmented = defaultdict[str, list[Segmented]](list)
        self._used_files = [measurements_file(each.segmented) for each in self.excerpts]

    def baseline_for(self, champion: Model) -> Model:
        """Return what the challenger is compared with: a trained champion, or else the bundled model of its kind."""
        return champion if self._is_trained(champion) else self._bundled

    def by_labels(self, champion: Model) -> tuple[Evidence, list[ScoredFrame]] | None:
        """Like ``against``, on the frames that people have labelled; None if these do not decide.

        Two held-out frames can differ by one box. So a detector that has learned from labels is scored on all of them
        if it misses a label-free detector by chance. Against other models, training frames would flatter it too much.
        """
        compared = self._score_labels(champion, takes_all=False)
        baseline = self.baseline_for(champion)
        if compared and compared[0].held_out and (labels := compared[0].labels):
            is_first = labels.challenger_has_learned and not labels.champion_has_learned
            is_detector = baseline is not None and isinstance(baseline.experiment.method, DetectorConfig)
            if is_first and is_detector and misses_by_chance(labels, GateRule()):
                return self._score_labels(champion, takes_all=True)
        return compared

    def _score_labels(self, champion: Model, *, takes_all: bool) -> tuple[Evidence, list[ScoredFrame]] | None:
        baseline = self.baseline_for(champion)
        own, other = (bool(model and model.experiment.labels.num_frames) for model in (self.challenger, baseline))
        if not (labelled := labelled_excerpts(self._pins, has_learned=own or other, takes_all=takes_all)):
            return None
        is_streamed = bool(self._bundled and baseline and can_stream(self.challenger) and can_stream(baseline))
        excerpts = [replace(each, is_streamed=is_streamed) for each in labelled]
        done = itertools.count(1)
        owns, others = (
            segment_excerpts(
                self.spec(model), excerpts, self._settings, lambda _: self._on_progress(next(done), 2 * len(excerpts))
            )
            for model in (self.challenger, baseline)
        )
        self._on_progress(2 * len(excerpts), 2 * len(excerpts))
        used = [each.masks_file(self.spec(model)) for each in excerpts for model in (self.challenger, baseline)]
        for uri in {each.window.dataset.uri for each in excerpts}:
            evict_unused(uri, [*used, *(measurements_file(each.segmented) for each in excerpts)])
        frames = list(itertools.chain(*map(scored_frames, excerpts, labelled.values(), owns, others)))
        challenger, rival = (sum(each, BoxCounts()) for each in zip(*(it.counts() for it in frames), strict=True))
        scores = LabelScores(
            num_frames=len(frames),
            challenger=challenger,
            champion=rival,
            challenger_has_learned=own,
            champion_has_learned=other,
        )
        is_held_out = not (own or other) or all(each.frame.is_held_out for each in frames)
        evidence = self._evidence((), 0, baseline, champion)
        return replace(evidence, labels=scores, held_out=is_held_out, is_streamed=is_streamed), frames

    def against(self, champion: Model) -> tuple[Evidence, list[ComparedClip]]:
        """Measure the challenger and ``baseline_for(champion)`` on ever more excerpts, until the outcome is clear.

        A model that is meant for cameras is measured on streams.
        """
        baseline = self.baseline_for(champion)
        if self._bundled and baseline and can_stream(self.challenger) and can_stream(baseline):
            self.excerpts = [replace(each, is_streamed=True) for each in self.excerpts]
        clips = list[ComparedClip]()
        self._num_compared = 0
        count = 0
        while True:
            done = count
            count = min(len(self.excerpts), max(MIN_EXCERPTS, 2 * done))
            clips += self._compare(range(done, count), baseline)
            evidence = self._evidence(clips, count, baseline, champion)
            if count == len(self.excerpts) or is_clear(evidence, GateRule(), self._has_every_camera(count)):
                break
        self._on_progress(len(self.excerpts), len(self.excerpts))
        for uri in {each.window.dataset.uri for each in self.excerpts}:
            evict_unused(uri, self._used_files)
        return evidence, clips

    @property
    def warning(self) -> str | None:
        """Why the training's footage limits what a comparison can show."""
        return self._plan.warning(self._pins)

    def num_trained_recordings(self, clips: Sequence[ComparedClip]) -> int:
        """Return how many recordings of these clips have other frames that the challenger was trained on."""
        trained = self._plan.windows(self._pins).training if self._plan.teacher else ()
        return len({clip.measured.recording for clip in clips} & {window.clip.video_id for window in trained})

    def spec(self, model: Model) -> PredictorSpec:
        """Return the predictor that ``gwm segment`` runs for a model, with ``--subject`` if that is the task."""
        if model is None:
            return self._default
        preset = preset_of_model(model.experiment)
        if self._plan.experiment.is_for_subject and model.experiment.method.predictor in HEADS:
            preset = preset.for_subject()
        return PredictorSpec(preset=preset, files=model, names_kinds=False)

    def segment(self, model: Model, count: int | None = None) -> list[Segmented]:
        """Return a model's masks of the first excerpts. Pseudo-labels of the same predictor and frames are reused."""
        key = repr((model.weights_sha256, model.experiment.method, model.roles)) if model else NO_MODEL
        found = self._segmented[key]
        if excerpts := self.excerpts[len(found) : count]:
            found += self._read_or_segment(self.spec(model), excerpts, self._labels_of(model), needs_same_frames=True)
        return found[:count]

    def _has_every_camera(self, count: int) -> bool:
        cameras = [each.window.camera for each in self.excerpts]
        return set(cameras[:count]) == set(cameras)

    def _labels_of(self, model: Model) -> str:
        """Return the key of the pseudo-labels that a model may have made in this training; empty if there is none."""
        if model:
            return head_key(model.weights_sha256)
        teacher = self._plan.teacher or ""
        return teacher_key(teacher) if TEACHERS.get(teacher) == self._default.preset else ""

    def _compare(self, indices: range, baseline: Model) -> Iterator[ComparedClip]:
        """Yield those of the excerpts in which the teacher or a model has an object."""
        self._report()
        teachers = dict(zip(indices, self._teacher_masks(self.excerpts[indices.start : indices.stop]), strict=True))
        owns, others = (self.segment(model, indices.stop) for model in (self.challenger, baseline))
        for index in indices:
            excerpt = self.excerpts[index]
            labels = teachers[index]
            if any(each.masks.any() for each in (labels, owns[index], others[index])):
                scoring = scoring_of(
                    excerpt,
                    labels,
                    self.device,
                    with_features=self._reference == "quality",
                    is_for_subject=self._plan.experiment.is_for_subject,
                )
                measured = scoring.measure(owns[index], others[index])
                yield ComparedClip(excerpt=excerpt, challenger=owns[index], baseline=others[index], measured=measured)
            self._num_compared = index + 1
            self._report()

    def _report(self, note: str = "") -> None:
        self._on_progress(self._num_compared, len(self.excerpts), note)

    def _teacher_masks(self, excerpts: Sequence[Excerpt]) -> list[Segmented]:
        """Without pseudo-labels of this release, the default pipeline is the teacher."""
        key = teacher_key(self._plan.teacher) if self._plan.teacher else ""
        return self._read_or_segment(self._default, [replace(each, is_streamed=False) for each in excerpts], key)

    def _read_or_segment(
        self, spec: PredictorSpec, excerpts: Sequence[Excerpt], labels: str, *, needs_same_frames: bool = False
    ) -> list[Segmented]:
        """Return the pseudo-labels with the key ``labels``, and a predictor's masks where there are none."""

        def is_labelled(each: Excerpt) -> bool:
            has_same_frames = each.frames == each.window.frames and not each.is_streamed
            return bool(labels) and (has_same_frames or not needs_same_frames) and each.has_labels(labels)

        missing = [each for each in excerpts if not is_labelled(each)]
        self._used_files += [each.masks_file(spec) for each in missing]
        computed = iter(segment_excerpts(spec, missing, self._settings, lambda each: self._report(f"segmented {each}")))
        return [next(computed) if each in missing else each.read_labels(labels) for each in excerpts]

    def _evidence(self, clips: Sequence[ComparedClip], count: int, baseline: Model, champion: Model) -> Evidence:
        is_lenient = not (self._plan.teacher or (clips and self._is_decisive))
        return Evidence(
            purpose=self._purpose,
            has_champion=self._is_decisive,
            clips=tuple(clip.measured for clip in clips),
            held_out=self._is_held_out,
            degenerate=_degenerate_fraction(self.segment(self.challenger, count)) if is_lenient else None,
            reference=self._reference,
            is_streamed=any(each.is_streamed for each in self.excerpts),
            champion_is_teacher=baseline is None,
            champion_is_bundled=baseline is not None and baseline is not champion,
            is_faster=_is_faster(self.challenger, baseline),
        )

    def _is_trained(self, model: Model) -> bool:
        if model is None or model.experiment.name == NO_MODEL:
            return False
        return self._bundled is None or self._bundled.weights_sha256 != model.weights_sha256

    @cached_property
    def _default(self) -> PredictorSpec:
        """The default pipeline. Without DINOv2 it is the quick variant, which does not train on every clip."""
        return PredictorSpec.choose(
            quick=self._settings.features == "none", subject=self._plan.experiment.is_for_subject
        )

    @property
    def _reference(self) -> Measure:
        return "quality" if self._default.preset.pipeline.uses_objectness else "fit"


def excerpt_limit(plan: TrainingPlan, pins: Sequence[DatasetPin]) -> int:
    """Return how many excerpts may be compared: half of the labelled windows, since a head costs as much as labels."""
    wanted = len(plan.windows(pins).windows) // 2 if plan.teacher else Comparison.max_excerpts
    return min(max(wanted, 2 * MIN_EXCERPTS), Comparison.max_excerpts)


def _is_faster(challenger: ModelFiles, baseline: Model) -> bool:
    """Return whether a detector is compared with a head, or with a wider detector."""
    own = challenger.experiment.method
    other = baseline.experiment.method if baseline else None
    if not isinstance(own, DetectorConfig):
        return False
    if isinstance(other, DetectorConfig):
        return own.width < other.width
    return other is not None and other.predictor in HEADS


def _degenerate_fraction(segmented: Sequence[Segmented]) -> float | None:
    areas = np.array([mask.mean() for each in segmented for mask in each.masks])
    return float(((areas < MIN_AREA) | (areas > MAX_AREA)).mean()) if len(areas) else None


def windows_to_measure(plan: TrainingPlan, pins: Sequence[DatasetPin]) -> set[str]:
    """Return the keys of the windows that a comparison segments as the teacher does, and so can share its work."""
    if not preset_of_model(plan.experiment).pipeline.uses_objectness:
        return set()
    excerpts, _ = choose_excerpts(plan, pins, max_excerpts=Comparison.max_excerpts, num_scored=Comparison.num_scored)
    return {each.window.key for each in excerpts if each.frames == each.window.frames}
