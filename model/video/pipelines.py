"""The algorithms that turn the frames of a chunk into masks and tracks. ``Default`` is the one of ``gwm segment``.

Each field holds the settings of one step, whose code is in ``cues/`` or ``tracking/``. ``VideoPredictor`` then links
the tracks of consecutive chunks, and refines the masks at full resolution.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import InputError
from model.masks import Image
from model.methods import Method
from model.video._chunk import MAX_BURST_FRAMES, Chunk, ChunkResult, Networks, Observer, OnProgress, Pipeline, frames_in
from model.video._flow import ChunkFlow, flow_fails
from model.video._from_motion import FromMotion
from model.video._spool import ProbabilitySpool
from model.video.background import evenly_spaced
from model.video.camera import CameraEstimation
from model.video.cues.change import Change, confirmed_motion
from model.video.cues.colour import ColourSelfTraining
from model.video.cues.fusion import Fusion
from model.video.cues.motion import Motion
from model.video.cues.objectness import Keyframes, ObjectnessPrior
from model.video.cues.pauses import PauseFilling
from model.video.cues.seeds import Seeds, WeakMotion, agreeing, changed_objects, stationary_objects
from model.video.cues.segments import ImageSegmentation
from model.video.cues.self_training import SelfTraining
from model.video.cues.trained import TrainedCue, segment_image
from model.video.tracking.instances import InstanceTracking


@dataclass(frozen=True, kw_only=True)
class Default(FromMotion):
    """Motion tells which objects matter, and DINOv2 features tell their whole extent."""

    uses_objectness: ClassVar[bool] = True

    objectness: ObjectnessPrior = field(default_factory=ObjectnessPrior)
    """Scores how likely each patch of a keyframe shows a movable object."""
    weak_motion: WeakMotion = field(default_factory=WeakMotion)
    """Accepts weak motion that lies on such an object."""
    self_training: SelfTraining = field(default_factory=SelfTraining)
    """Learns what the moving objects of this chunk look like."""
    fusion: Fusion = field(default_factory=Fusion)
    """Combines motion and appearance."""
    long_static_seconds: float = 8.0
    """From this duration on, a chunk with a static camera gets these cues only in the 24 frames of which its plate is
    made. Objects have then revealed the background, and background subtraction alone segments the other frames."""
    long_moving_seconds: float = 4.5
    """Above this duration, a moving camera has fewer keyframes. To make up for them, the head of the default training,
    the user's or else the bundled one, joins the objectness prior."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the motion, complete it by appearance, and finish according to the camera."""
        chunk = self._store(images, frame_rate)
        if self._is_long_static(chunk, networks) and (result := self._segment_by_samples(chunk, networks, observer)):
            return result
        chunk, motion = self._measure(chunk, networks, observer)
        change = self._subtract(chunk, networks)
        seeds = self._seeds(chunk, motion, change, networks)
        foreground, keyframes = self._complete(chunk, seeds, networks, observer.between(0.0, 0.7))
        result = self._finish(chunk, foreground, change, keyframes, networks, observer.between(0.8, 1.0))
        warning = seeds.warning or (keyframes.warning if keyframes else None)
        return result if result.has_static_camera else replace(result, warning=warning)

    def _is_long_static(self, chunk: Chunk, networks: Networks) -> bool:
        is_long = len(chunk) >= max(self.long_static_seconds * chunk.frame_rate, 2 * len(evenly_spaced(len(chunk))))
        is_static = chunk.camera.is_static and len(chunk.camera.stretches) == 1
        return is_long and is_static and not flow_fails(chunk.images, networks.flow_estimator, self.flow)

    def _segment_by_samples(self, chunk: Chunk, networks: Networks, observer: Observer) -> ChunkResult | None:
        """Segment a time lapse of the chunk, and subtract its plate from all frames. A close-up has none."""
        indices = evenly_spaced(len(chunk))
        images, step = [chunk.images[index] for index in indices], indices[-1] / (len(indices) - 1)
        samples = replace(chunk, images=images, frame_rate=chunk.frame_rate / step, camera=chunk.camera.at(indices))
        if not (networks.foreground and (first := self._subtract(samples, networks))):
            return None
        on_samples = Observer(on_frames=lambda count: observer.on_frames(indices[count - 1] + 1))
        samples, motion = self._measure(samples, networks, on_samples)
        seeds = self._seeds(samples, motion, first, networks)
        prior, keyframes = self._complete(samples, seeds, networks, observer.between(0.0, 0.3))
        prior = torch.stack(list(self._correct(samples, ProbabilitySpool(prior), (), keyframes, networks).groups()))
        change = self.change.complete_samples(chunk, first, prior, networks.foreground, observer.between(0.4, 1.0))
        nearest = [prior[round(frame / step)] for frame in range(len(chunk))]
        return self._track_static(chunk, change, nearest, networks) if change else None

    def _complete(
        self, chunk: Chunk, seeds: Seeds, networks: Networks, on_progress: OnProgress
    ) -> tuple[Float[Tensor, "t h w"], Keyframes | None]:
        """Return the foreground that appearance makes of the seeds. Without seeds, DINOv2 does not run."""
        if not seeds.masks.any():
            return seeds.masks, None
        keyframes = self._keyframes(chunk, seeds, networks, on_progress)
        prior = self.objectness.cue(keyframes, seeds.cue, is_diffused=chunk.camera.is_static or seeds.is_weak)
        learned = self.self_training.cues(
            chunk, keyframes, prior, seeds.cue, self.objectness, self.refinement, networks
        )
        return self.fusion.fuse(seeds.evidence, [prior, *learned], keyframes.indices, chunk.flow), keyframes

    def _keyframes(self, chunk: Chunk, seeds: Seeds, networks: Networks, on_progress: OnProgress) -> Keyframes:
        is_long = len(chunk) > self.long_moving_seconds * chunk.frame_rate
        if not (is_long and self.camera) or chunk.camera.is_static or seeds.is_weak:
            return self.objectness.around(chunk, seeds.masks, networks, on_progress)
        head = networks.cue or (networks.bundled_cue() if networks.bundled_cue else None)
        return self.objectness.around(chunk, seeds.masks, replace(networks, cue=head), on_progress).with_both_heads()

    def _seeds(self, chunk: Chunk, motion: Motion, change: Change | None, networks: Networks) -> Seeds:
        """Return rough masks of the objects to segment, from the best evidence that the chunk has."""
        if len(chunk) == 1:
            return stationary_objects(chunk, motion.size, self.objectness, networks)
        if chunk.is_burst and chunk.camera.is_static:
            return changed_objects(stationary_objects(chunk, motion.size, self.objectness, networks), chunk.images)
        if change:
            return agreeing(*confirmed_motion(motion.masks, change))
        if motion.is_strong:
            return Seeds(masks=motion.masks)
        return self.weak_motion.confirm(chunk, motion.masks, self.objectness, networks)


@dataclass(frozen=True, kw_only=True)
class Resting(Default):
    """Segments every object, whether it moves or not."""

    camera: CameraEstimation | None = None
    """None, because background subtraction would remove the stationary objects."""

    def _seeds(self, chunk: Chunk, motion: Motion, change: Change | None, networks: Networks) -> Seeds:
        return stationary_objects(chunk, motion.size, self.objectness, networks)


@dataclass(frozen=True, kw_only=True)
class Guided(Default):
    """The default pipeline with a trained model as a further cue. The model segments a single image alone."""

    cue: TrainedCue = field(default_factory=TrainedCue)
    """Fuses the model's masks with the pipeline's."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment a video like ``Default``, or an image."""
        rest = iter(images)
        if len(first := list(islice(rest, 2))) > 1:
            return super().segment(chain(first, rest), frame_rate, networks, observer)
        masks, flow = ProbabilitySpool([segment_image(self._model(networks), first[0])]), ChunkFlow()
        flow.extend([{}])
        observer.on_frames(1)
        tracks = self.tracking.track(masks.groups(), flow, None, networks)
        return ChunkResult(segments=masks, tracks=tracks, is_stills=True)

    def _finish_static(
        self, chunk: Chunk, change: Change, prior: Sequence[Tensor], keyframes: Keyframes | None, networks: Networks
    ) -> ChunkResult:
        """Correct the masks without their scenery, as the model saw them in training, and track them again."""
        tracked = zip(change.masks.groups(), self._track_static(chunk, change, prior, networks).tracks.ids, strict=True)
        objects = ProbabilitySpool(mask * (torch.from_numpy(ids > 0) | (mask <= 0.5)) for mask, ids in tracked)
        masks = self._correct(chunk, objects, change.sharp_frames, keyframes, networks)
        return self._track_static(chunk, replace(change, masks=masks), prior, networks)

    def _correct(
        self,
        chunk: Chunk,
        masks: ProbabilitySpool,
        sharp: Container[int],
        keyframes: Keyframes | None,
        networks: Networks,
    ) -> ProbabilitySpool:
        return self.cue.correct(chunk, masks, sharp, self._model(networks), keyframes)

    @staticmethod
    def _model(networks: Networks) -> Method:
        if networks.cue is None:
            raise InputError("the pipeline Guided got no model: set Networks.cue, or choose another preset")
        return networks.cue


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

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the motion, fill its pauses, complete it by colour, and finish according to the camera."""
        chunk, motion = self._measure(self._store(images, frame_rate), networks, observer)
        change = self._subtract(chunk, networks)
        masks = confirmed_motion(motion.masks, change)[0] if change and not chunk.is_burst else motion.masks
        foreground = (
            self.pauses.fill(chunk, masks) if motion.is_strong and not (change and chunk.flow.fails) else 0 * masks
        )
        if self.colour and foreground.any():
            foreground = self.colour.complete(chunk.images, foreground, networks.device, observer.between(0.0, 0.8))
        on_progress = observer.between(0.8 if self.colour else 0.0, 1.0)
        return self._finish(chunk, foreground, change, None, networks, on_progress)


@dataclass(frozen=True, kw_only=True)
class TrainedMethod(Pipeline):
    """A model of GWM, AMD or IMAS segments every frame, and motion selects the foreground segments."""

    reports_progress: ClassVar[bool] = False

    segmentation: ImageSegmentation = field(default_factory=ImageSegmentation)
    """Runs the model and selects the foreground."""
    tracking: InstanceTracking = field(default_factory=InstanceTracking)
    """Splits the foreground into objects."""
    tracking_seconds: float = 0.125
    """Time between the frames in which it associates them."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the frames as they arrive; none is kept."""
        flow, segments, evidence = self.segmentation.segment(images, self.flow, networks, observer)
        grouping = self.segmentation.foreground(evidence, networks)
        stride = frames_in(self.tracking_seconds, frame_rate)
        tracks = self.tracking.track(segments.groups(grouping.segments), flow, None, networks, stride)
        is_stills = len(flow) <= MAX_BURST_FRAMES or flow.fails
        return ChunkResult(segments=segments, grouping=grouping, evidence=evidence, tracks=tracks, is_stills=is_stills)
