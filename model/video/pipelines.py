"""The algorithms that turn the frames of a chunk into masks and tracks. ``Default`` is the one of ``gwm segment``.

A pipeline is its settings and a plan: a pure function from the facts of a chunk to a flat list of steps (``steps/``).
``FromMotion`` measures the chunk, runs the steps and tracks the objects. ``VideoPredictor`` then links the tracks of
consecutive chunks, and refines the masks at full resolution.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import chain, islice
from typing import ClassVar

from model.masks.shapes import Image
from model.masks.soft import resize_mask
from model.video.cache import MeasurementCache, fingerprint
from model.video.camera import CameraEstimation
from model.video.chunk import ChunkResult, Networks, Observer
from model.video.cues.colour import ColourSelfTraining
from model.video.cues.fusion import Fusion
from model.video.cues.in_place import MOVING_PART
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.pause_filling import PauseFilling
from model.video.cues.proposals import Proposals
from model.video.cues.self_training import SelfTraining
from model.video.cues.small_objects import SmallObjects
from model.video.cues.steady import SteadyRegions
from model.video.cues.subject import SubjectSelection
from model.video.cues.trained import Photo, TrainedCue, learned_objects, main_object
from model.video.familiarity import UNFAMILIAR, is_unfamiliar
from model.video.from_motion import FromMotion
from model.video.spool import ProbabilitySpool
from model.video.steps.appearance import ApplyModel, CompleteByAppearance, CompleteByColour, KeepSubject, model_of
from model.video.steps.base import LONG_SECONDS, Estimate, Facts, Plan, Scene, Step
from model.video.steps.plate import AddSmallObjects, AddSteadyRegions, SubtractPlate, SubtractSampledPlate
from model.video.steps.proposals import AddProposedObjects
from model.video.steps.seeds import (
    FillPauses,
    KeepChangedSeeds,
    KeepConfirmedSeeds,
    SeedFromMotion,
    SeedFromObjectness,
    SeedFromPlate,
    SeedInPlace,
)
from model.video.tracking.appearance import with_appearance
from model.video.tracking.multi_object import one_track

_LASTING = 0.75  # of the frames show a subject that the short plan has found
_PHOTO_RATE = 1.0  # frames per second; at the rate of a video, one detection would not confirm a track


@dataclass(frozen=True, kw_only=True)
class Default(FromMotion):
    """Motion tells which objects matter, and DINOv2 features tell their whole extent."""

    uses_objectness: ClassVar[bool] = True
    _segments_stationary: ClassVar[bool] = False

    camera: CameraEstimation | None = CameraEstimation(min_static_fraction=0.5)  # noqa: RUF009
    """A camera counts as moving sooner than in other pipelines, which have no plate that follows it."""
    objectness: ObjectnessPrior = field(default_factory=ObjectnessPrior)
    """Scores how likely each patch of a keyframe shows a movable object."""
    self_training: SelfTraining = field(default_factory=SelfTraining)
    """Learns what the moving objects of this chunk look like."""
    fusion: Fusion = field(default_factory=Fusion)
    """Combines motion and appearance."""
    small_objects: SmallObjects | None = field(default_factory=SmallObjects)
    """Adds what only background subtraction resolves, while the camera moves."""
    proposals: Proposals = field(default_factory=Proposals)
    """Finds objects in whole keyframes, and keeps those that move or change at some time."""
    adds_proposals: bool = True
    """Whether it also does so where other cues supply the seeds. That adds faint objects, and those that pause."""
    subject: SubjectSelection | None = None
    """Keeps only the main subject of a shot, as one object."""
    long_static_seconds: float = 0.0
    """From this duration on, a chunk with a static camera and at least 32 frames gets these cues only in the 24 frames
    of which its plate is made. Background subtraction alone segments the other frames."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the moving objects of a video, or the main object of a single image."""
        rest = iter(images)
        first = list(islice(rest, 2))
        photo = self._segment_photo(first[0], networks) if len(first) == 1 else None
        if photo is None and self.subject:
            return self._segment_subject(self.subject, chain(first, rest), frame_rate, networks, observer)
        if photo is None:
            return super().segment(chain(first, rest), frame_rate, networks, observer)
        masks = ProbabilitySpool([photo.mask])
        observer.on_frames(1)
        if self.subject:
            masks = ProbabilitySpool(self.subject.followed(photo.mask[None], photo.mask[None], _PHOTO_RATE))
            tracks = one_track(masks)
        else:
            frames = [self.change.detection.resize(first[0])]
            tracks = self.static_tracking.track_segments(masks, (1,), frames, _PHOTO_RATE, networks, photo.keyframes)
        observer.on_progress(1.0)
        flagged = dict.fromkeys(photo.warnings, 1)
        return ChunkResult(segments=masks, tracks=tracks, is_stills=True, flagged_frames=flagged)

    def _segment_subject(
        self,
        subject: SubjectSelection,
        images: Iterable[Image],
        frame_rate: float,
        networks: Networks,
        observer: Observer,
    ) -> ChunkResult:
        """Leave out the steps that look for further objects, unless the subject is so small that it needs them."""
        short = replace(self, camera=None, small_objects=None, adds_proposals=False)
        chunk = short._store(images, frame_rate, networks)
        (whole,) = chunk.camera.stretches
        camera = cache(lambda: self.camera.estimate(whole.images, frame_rate) if self.camera else chunk.camera)
        is_small = len(chunk) >= LONG_SECONDS * frame_rate and subject.is_small(camera(), frame_rate)
        found = [] if is_small else [short._segment_stored(chunk, networks, observer)]
        if not found or _num_shown(found[0]) < _LASTING * len(chunk):
            chunk = replace(chunk, camera=camera(), key=chunk.key and fingerprint((chunk.key, self._inputs(networks))))
            everything = replace(self, subject=None)._segment_stored(chunk, networks, Observer() if found else observer)
            found.append(subject.among(everything, frame_rate))
        return max(found, key=_num_shown)

    def _result(self, estimate: Estimate, scene: Scene, networks: Networks) -> ChunkResult:
        if not self.subject:
            return super()._result(estimate, scene, networks)
        masks = ProbabilitySpool(resize_mask(each, estimate.camera.size) for each in estimate.coarse)
        tracks = with_appearance(one_track(masks), estimate.keyframes, networks.instance_embedding)
        return ChunkResult(
            segments=masks,
            tracks=tracks,
            is_stills=scene.whole.is_stills,
            warning=estimate.warning,
            references=estimate.references,
            needs_memory=estimate.needs_memory,
        )

    def _segment_photo(self, image: Image, networks: Networks) -> Photo | None:
        """Return None if the image needs the steps of a video, which find every object that can move."""
        head = networks.bundled_cue() if networks.bundled_cue and not self._segments_stationary else None
        return None if head is None else main_object(head, image, networks.cache)

    def _plan(self, facts: Facts) -> Plan:
        subtraction = self.change
        steps = list(self._seed_steps(facts))
        is_proposed = any(isinstance(step, AddProposedObjects) for step in steps)
        prior = self.objectness
        if facts.is_sampled and (facts.is_clear or facts.is_long):  # in a long chunk, every sample is a keyframe
            prior = replace(prior, num_patches=prior.num_patches // 2)
        steps.append(
            CompleteByAppearance(
                prior=prior,
                self_training=None if facts.is_sampled else self.self_training,  # it gains nothing on samples
                fusion=self.fusion,
                refinement=self.refinement,
                uses_both_heads=not facts.is_static,  # with a plate's seeds, a model adds spectators
                is_diffused=facts.is_static or is_proposed,
            )
        )
        cue = self._trained_cue(facts)
        if cue:
            steps.append(ApplyModel(cue))
        if facts.is_sampled:
            steps.append(SubtractSampledPlate(subtraction))
        elif facts.has_plate:
            steps.append(SubtractPlate(subtraction))
        if self.small_objects and facts.can_follow and not facts.is_stills:
            steps.append(AddSmallObjects(self.small_objects, subtraction, self.static_tracking))
        if (cue or not is_proposed) and (proposals := self._later_proposals(facts)):
            steps.append(AddProposedObjects(proposals, self.objectness, uses_model_alone=cue is not None))
        if facts.has_plate and not facts.is_burst:
            steps.append(AddSteadyRegions(SteadyRegions()))
        if self.subject:
            steps.append(KeepSubject(self.subject))
        return tuple(steps)

    def _seed_steps(self, facts: Facts) -> Plan:
        """Choose the best source of seeds that the chunk has."""
        if self._segments_stationary or facts.is_image:
            return (SeedFromObjectness(self.objectness),)
        if facts.is_burst and facts.is_static:
            return SeedFromObjectness(self.objectness), KeepChangedSeeds()
        in_place = (
            () if facts.is_stills or (facts.camera_travels and not facts.has_plate) else (SeedInPlace(self.objectness),)
        )
        if facts.has_plate:
            return SeedFromPlate(), *in_place
        if facts.has_strong_motion:
            return SeedFromMotion(), *in_place
        if self._trained_cue(facts) and self.adds_proposals and not (facts.camera_travels or facts.is_stills):
            return ()  # the model's proposals follow, and the other cues would only blur its small objects
        return (
            AddProposedObjects(replace(self.proposals, min_matched=MOVING_PART, trusts_camera=True), self.objectness),
        )

    def _later_proposals(self, facts: Facts) -> Proposals | None:
        """Return the settings of the proposals that follow the other cues; None where they would change too little.

        Against a plate, the bundled head adds only what pauses for most of a long chunk, or for the whole of a chunk.
        """
        if not self.adds_proposals or facts.is_stills:
            return None
        is_long_static = facts.is_sampled and facts.is_long
        if self._trained_cue(facts):
            return _sparser(self._model_proposals(facts), 2 if is_long_static else 1)
        if facts.is_sampled and not (facts.is_long or facts.has_memory):
            return None
        return _sparser(self.proposals, 4 if is_long_static else 2)

    @property
    def _sampled_from_seconds(self) -> float:
        return self.long_static_seconds

    def _model_proposals(self, facts: Facts) -> Proposals:
        return self.proposals

    def _trained_cue(self, facts: Facts) -> TrainedCue | None:
        return None


def _num_shown(found: ChunkResult) -> int:
    return sum(bool(ids.any()) for ids in found.tracks.ids)


def _sparser(proposals: Proposals, factor: int) -> Proposals:
    return replace(proposals, keyframe_seconds=factor * proposals.keyframe_seconds)


@dataclass(frozen=True, kw_only=True)
class Resting(Default):
    """Segments every object, whether it moves or not."""

    _segments_stationary: ClassVar[bool] = True

    camera: CameraEstimation | None = None
    """None, because background subtraction would remove the stationary objects."""
    small_objects: SmallObjects | None = None
    """None for the same reason."""
    adds_proposals: bool = False
    """False, because the seeds hold them already."""


@dataclass(frozen=True, kw_only=True)
class Guided(Default):
    """The default pipeline with a trained model as a further cue. The model segments a single image alone.

    Footage that resembles none of the model's training footage gets the default pipeline without the model.
    """

    model_proposals: Proposals = Proposals(  # noqa: RUF009
        keyframe_seconds=0.125,
        num_patches=1296,
        logit_offset=1.5,
        min_peak_logit=0.5,
        min_change=1.4,
        min_weak_motion=math.inf,
    )
    """Those of the model alone. They get more and finer keyframes, and need less evidence."""
    cue: TrainedCue = field(default_factory=TrainedCue)
    """Fuses the model's masks with the pipeline's."""

    def _segment_photo(self, image: Image, networks: Networks) -> Photo | None:
        cache = networks.cache or MeasurementCache()  # for the tokens, which are read more than once
        if not is_unfamiliar([image], replace(networks, cache=cache)):
            return learned_objects(model_of(networks), image, cache)
        photo = super()._segment_photo(image, networks)
        return photo and photo._replace(warnings=(UNFAMILIAR,))

    def _model_proposals(self, facts: Facts) -> Proposals:
        if not facts.camera_travels:
            return self.model_proposals
        usual = self.proposals  # since parallax changes near objects too
        return replace(self.model_proposals, min_change=usual.min_change, min_peak_logit=usual.min_peak_logit)

    def _trained_cue(self, facts: Facts) -> TrainedCue | None:
        return None if facts.is_unfamiliar else self.cue


@dataclass(frozen=True, kw_only=True)
class GuidedResting(Resting, Guided):
    """``Resting`` with a trained model as a further cue."""


@dataclass(frozen=True, kw_only=True)
class WithoutFeatures(FromMotion):
    """Needs no pretrained features, and so no download."""

    pauses: PauseFilling = field(default_factory=PauseFilling)
    """Keeps the mask of an object that stands still for a while."""
    colour: ColourSelfTraining | None = None
    """Completes the motion masks by a network that learns their colours."""

    def _plan(self, facts: Facts) -> Plan:
        steps = list[Step]()
        if facts.has_strong_motion and not (facts.has_plate and facts.flow_fails):
            steps.append(SeedFromMotion())
            if facts.has_plate and not facts.is_burst:
                steps.append(KeepConfirmedSeeds())
            steps.append(FillPauses(self.pauses))
            if self.colour:
                steps.append(CompleteByColour(self.colour))
        if facts.has_plate:
            steps.append(SubtractPlate(self.change))
        return tuple(steps)
