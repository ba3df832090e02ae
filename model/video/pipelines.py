"""The algorithms that turn the frames of a chunk into masks and tracks. ``Default`` is the one of ``gwm segment``.

Each field holds the settings of one step, whose code is in ``cues/`` or ``tracking/``. ``VideoPredictor`` then links
the tracks of consecutive chunks, and refines the masks at full resolution.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import InitVar, dataclass, field, replace
from itertools import chain, islice
from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import InputError
from model.masks import Image
from model.memory import return_free_memory
from model.methods import Method
from model.video._chunk import (
    Chunk,
    ChunkResult,
    Networks,
    Observer,
    OnProgress,
    Reference,
    SegmentChunk,
)
from model.video._flow import flow_fails
from model.video._from_motion import FromMotion
from model.video._spool import ProbabilitySpool
from model.video._trained_method import TrainedMethod as TrainedMethod
from model.video.background import evenly_spaced
from model.video.camera import CameraEstimation
from model.video.cues.change import Change, confirmed_motion
from model.video.cues.colour import ColourSelfTraining
from model.video.cues.correspondence import PausedObjects, remembered
from model.video.cues.fusion import Fusion
from model.video.cues.motion import Motion
from model.video.cues.objectness import Keyframes, ObjectnessPrior
from model.video.cues.pauses import PauseFilling
from model.video.cues.seeds import Seeds, WeakMotion, agreeing, changed_objects, stationary_objects
from model.video.cues.self_training import SelfTraining
from model.video.cues.small_objects import SmallObjects, with_small_objects
from model.video.cues.trained import TrainedCue, segment_image


@dataclass(frozen=True, kw_only=True)
class Default(FromMotion):
    """Motion tells which objects matter, and DINOv2 features tell their whole extent."""

    uses_objectness: ClassVar[bool] = True

    camera: CameraEstimation | None = CameraEstimation(min_static_fraction=0.5)  # noqa: RUF009
    """A camera counts as moving sooner than in other pipelines, which have no plate that follows it."""
    objectness: ObjectnessPrior = field(default_factory=ObjectnessPrior)
    """Scores how likely each patch of a keyframe shows a movable object."""
    weak_motion: WeakMotion = field(default_factory=WeakMotion)
    """Accepts weak motion that lies on such an object."""
    self_training: SelfTraining = field(default_factory=SelfTraining)
    """Learns what the moving objects of this chunk look like."""
    fusion: Fusion = field(default_factory=Fusion)
    """Combines motion and appearance."""
    small_objects: SmallObjects | None = field(default_factory=SmallObjects)
    """Adds what only background subtraction resolves, while the camera moves."""
    paused_objects: PausedObjects | None = field(default_factory=PausedObjects)
    """Adds objects that move at another time, in the frames that have no plate of a static camera."""
    long_static_seconds: float = 8.0
    """From this duration on, a chunk with a static camera gets these cues only in the 24 frames of which its plate is
    made. Objects have then revealed the background, and background subtraction alone segments the other frames."""
    long_moving_seconds: InitVar[float] = 4.5
    """Deprecated, and without effect."""

    def start_shot(self) -> SegmentChunk:
        """Return a function that tells each chunk what the objects of the previous one look like."""
        references: Sequence[Reference] = ()

        def segment(images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer) -> ChunkResult:
            nonlocal references
            result = self.segment(images, frame_rate, replace(networks, references=references), observer)
            references = result.references
            return replace(result, references=())

        return segment

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the motion, complete it by appearance and background subtraction, and track the objects."""
        chunk = self._store(images, frame_rate)
        if self._is_long_static(chunk, networks) and (result := self._segment_by_samples(chunk, networks, observer)):
            return result
        chunk, motion = self._measure(chunk, networks, observer)
        change = self._subtract(chunk, networks)
        seeds = self._seeds(chunk, motion, change, networks)
        foreground, keyframes = self._complete(chunk, seeds, networks, observer.between(0.0, 0.6))
        warning = seeds.warning or (keyframes.warning if keyframes else None)
        del motion, seeds  # frees their masks
        found = self._sharpen(chunk, foreground, change, networks, observer.between(0.7, 0.85))
        prior = ProbabilitySpool(foreground)
        del foreground
        return_free_memory()
        found = self._correct(chunk, found, prior.groups(), keyframes, networks)
        found = self._add_small_objects(chunk, found, networks, observer.between(0.85, 0.95))
        found, whole = self._add_paused_objects(chunk, found, prior.frame_shape[1:], networks)
        references = remembered(whole, found.masks) if whole else ()
        result = self._track(chunk, found, prior.groups(), keyframes or whole, networks)
        observer.on_progress(1.0)
        return replace(result, references=references, warning=None if result.has_static_camera else warning)

    def _correct(
        self, chunk: Chunk, found: Change, prior: Iterable[Tensor], keyframes: Keyframes | None, networks: Networks
    ) -> Change:
        """Return the masks unchanged. A subclass applies a further cue here."""
        return found

    def _add_small_objects(self, chunk: Chunk, found: Change, networks: Networks, on_progress: OnProgress) -> Change:
        """Subtract a plate that follows the camera, and again at a higher resolution if the objects are tiny."""
        can_follow = self.subtracts_background and any(stretch.steps for stretch in found.camera.stretches)
        verification = self.small_objects
        network = networks.following
        if not (verification and network and can_follow) or chunk.is_stills:
            return found

        def added_to(known: Change, report: OnProgress) -> Change:
            followed = self.change.follow(chunk, known, network, report)
            tracks = self.static_tracking.track(followed.masks, followed.camera, chunk.frame_rate, networks.close_ups)
            small = verification.select(chunk, followed, tracks, known, networks)
            return replace(known, masks=ProbabilitySpool(map(with_small_objects, known.masks.groups(), small)))

        first = added_to(found, lambda fraction: on_progress(fraction / 2))
        if found.sharp_frames or not (camera := self.change.zoomed_camera(chunk, first.masks)):
            return first
        return added_to(Change.of(camera, found.masks.groups()), lambda fraction: on_progress((1 + fraction) / 2))

    def _add_paused_objects(
        self, chunk: Chunk, found: Change, size: tuple[int, ...], networks: Networks
    ) -> tuple[Change, Keyframes | None]:
        """Return the completed masks, and the whole keyframes if DINOv2 ran on any."""
        coarse = (found.masks.group(frame) for frame in range(len(chunk)) if frame not in found.sharp_frames)
        if not self.paused_objects or chunk.is_stills or not any(networks.references or m.max() > 0.5 for m in coarse):
            return found, None
        indices = self.paused_objects.keyframes(chunk)
        whole = self.objectness.whole_frames(chunk, indices, (size[0], size[1]), networks).with_both_heads()
        completed = enumerate(self.paused_objects.add(chunk, found.masks, whole, networks.references))
        masks = ProbabilitySpool(found.masks.group(t) if t in found.sharp_frames else mask for t, mask in completed)
        return replace(found, masks=masks), whole

    def _is_long_static(self, chunk: Chunk, networks: Networks) -> bool:
        is_long = len(chunk) >= max(self.long_static_seconds * chunk.frame_rate, 2 * len(evenly_spaced(len(chunk))))
        is_static = chunk.camera.is_static and len(chunk.camera.stretches) == 1
        return is_long and is_static and not flow_fails(chunk.images, networks.flow_estimator, self.flow)

    def _segment_by_samples(self, chunk: Chunk, networks: Networks, observer: Observer) -> ChunkResult | None:
        """Segment a time lapse of the chunk, and subtract its plate from all frames. A close-up has none."""
        indices = evenly_spaced(len(chunk))
        images = [chunk.images[index] for index in indices]
        step = indices[-1] / (len(indices) - 1)
        samples = replace(chunk, images=images, frame_rate=chunk.frame_rate / step, camera=chunk.camera.at(indices))
        if not (networks.foreground and (first := self._subtract(samples, networks))):
            return None
        on_samples = Observer(on_frames=lambda count: observer.on_frames(indices[count - 1] + 1))
        samples, motion = self._measure(samples, networks, on_samples)
        seeds = self._seeds(samples, motion, first, networks)
        prior, keyframes = self._complete(samples, seeds, networks, observer.between(0.0, 0.3))
        coarse = Change(camera=samples.camera, masks=ProbabilitySpool(prior))
        prior = torch.stack(list(self._correct(samples, coarse, prior, keyframes, networks).masks.groups()))
        change = self.change.complete_samples(chunk, first, prior, networks.foreground, observer.between(0.4, 1.0))
        nearest = [prior[round(frame / step)] for frame in range(len(chunk))]
        return self._track(chunk, change, nearest, None, networks) if change else None

    def _complete(
        self, chunk: Chunk, seeds: Seeds, networks: Networks, on_progress: OnProgress
    ) -> tuple[Float[Tensor, "t h w"], Keyframes | None]:
        """Return the foreground that appearance makes of the seeds. Without seeds, DINOv2 does not run."""
        if not seeds.masks.any():
            return seeds.masks, None
        return_free_memory()
        keyframes = self.objectness.around(chunk, seeds.masks, networks, on_progress)
        if not chunk.camera.is_static:  # with the seeds of background subtraction, the second head adds spectators
            keyframes = keyframes.with_both_heads()
        prior = self.objectness.cue(keyframes, seeds.cue, is_diffused=chunk.camera.is_static or seeds.is_weak)
        learned = self.self_training.cues(
            chunk, keyframes, prior, seeds.cue, self.objectness, self.refinement, networks
        )
        return_free_memory()
        return self.fusion.fuse(seeds.evidence, [prior, *learned], keyframes.indices, chunk.flow), keyframes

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
    small_objects: SmallObjects | None = None
    """None for the same reason."""
    paused_objects: PausedObjects | None = None
    """None, because the seeds hold them already."""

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
        masks = ProbabilitySpool([segment_image(self._model(networks), first[0])])
        observer.on_frames(1)
        frames = [self.change.detection.resize(first[0])]
        tracks = self.static_tracking.track_segments(masks, (1,), frames, frame_rate, networks)
        return ChunkResult(segments=masks, tracks=tracks, is_stills=True)

    def _correct(
        self, chunk: Chunk, found: Change, prior: Iterable[Tensor], keyframes: Keyframes | None, networks: Networks
    ) -> Change:
        """Fuse the masks with the model's. Scenery is removed first, as it was from the model's pseudo-labels."""
        masks = found.masks
        if found.sharp_frames:
            tracked = zip(masks.groups(), self._track(chunk, found, prior, None, networks).tracks.ids, strict=True)
            masks = ProbabilitySpool(mask * (torch.from_numpy(ids > 0) | (mask <= 0.5)) for mask, ids in tracked)
        return replace(
            found, masks=self.cue.correct(chunk, masks, found.sharp_frames, self._model(networks), keyframes)
        )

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
        """Segment the motion, fill its pauses, complete it by colour, and track the objects."""
        chunk, motion = self._measure(self._store(images, frame_rate), networks, observer)
        change = self._subtract(chunk, networks)
        masks = confirmed_motion(motion.masks, change)[0] if change and not chunk.is_burst else motion.masks
        foreground = (
            self.pauses.fill(chunk, masks) if motion.is_strong and not (change and chunk.flow.fails) else 0 * masks
        )
        if self.colour and foreground.any():
            foreground = self.colour.complete(chunk.images, foreground, networks.device, observer.between(0.0, 0.8))
        on_progress = observer.between(0.8 if self.colour else 0.0, 1.0)
        found = self._sharpen(chunk, foreground, change, networks, on_progress)
        return self._track(chunk, found, foreground, None, networks)
