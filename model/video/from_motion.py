"""The frame of the pipelines that start from the motion network: measure, plan, run the steps, track."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

from model.masks.shapes import Image
from model.video.camera import CameraEstimation
from model.video.chunk import Chunk, ChunkResult, Networks, Observer, Pipeline
from model.video.cues.background_subtraction import BackgroundSubtraction
from model.video.cues.motion import MotionSegmentation
from model.video.familiarity import UNFAMILIAR, is_unfamiliar
from model.video.inset import cropped, find_inset, pasted
from model.video.scene import Facts, Measurement, Scene
from model.video.steps.base import Plan, run_steps
from model.video.steps.ids import track
from model.video.tracking.multi_object import MultiObjectTracking

logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class FromMotion(Pipeline):
    """Measures a chunk, runs the steps that a subclass plans for it, and tracks the objects."""

    camera: CameraEstimation | None = field(default_factory=CameraEstimation)
    """Finds the static stretches. With None, the camera always counts as moving."""
    motion: MotionSegmentation = field(default_factory=MotionSegmentation)
    """Finds what moves independently of the camera."""
    change: BackgroundSubtraction = field(default_factory=BackgroundSubtraction)
    """Compares the frames with the empty scene."""
    subtracts_background: bool = True
    """Whether it does. The masks of a user's motion network are left as they are."""
    static_tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Assigns the ids, whether the camera is static or not."""

    @property
    def max_side_px(self) -> int:
        """That of the optical flow, unless background subtraction is set to more."""
        return max(self.flow.side_px, round((2 * self.change.detection.max_pixels) ** 0.5))

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Measure the chunk, plan its steps, run them, and track the objects."""
        measurement = Measurement(
            camera=self.camera,
            flow=self.flow,
            motion=self.motion,
            subtraction=self.change,
            subtracts_background=self.subtracts_background,
            networks=networks,
        )
        chunk = measurement.store(images, frame_rate)
        if (inset := find_inset(chunk)) is not None:
            chunk = measurement.store((cropped(image, inset) for image in chunk.images), frame_rate)
        if unfamiliar := is_unfamiliar(chunk.images, networks):
            networks = replace(networks, cue=None)
        for scene in self._scenes(measurement, chunk, observer):
            facts = replace(scene.facts, is_unfamiliar=unfamiliar, has_memory=bool(networks.references))
            plan = self._plan(facts)
            logger.debug("%s: %s", facts, ", ".join(step.name for step in plan))
            estimate = run_steps(plan, scene, networks, observer)
            if estimate.corrected or not scene.is_sampled:  # the samples of a close-up yield no plate
                break
        if plan != self._plan(replace(facts, has_memory=True)):
            estimate = replace(estimate, needs_memory=bool)
        result = track(self.static_tracking, estimate, scene, networks)
        if unfamiliar:
            result = replace(result, flagged_frames={**result.flagged_frames, UNFAMILIAR: len(chunk)})
        observer.on_progress(1.0)
        return result if inset is None else pasted(result, inset)

    def _plan(self, facts: Facts) -> Plan:
        """Return the steps for a chunk. Without any, nothing is found."""
        return ()

    @property
    def _sampled_from_seconds(self) -> float:
        """The duration from which the plan sees only samples of a static camera's chunk."""
        return math.inf

    def _scenes(self, measurement: Measurement, chunk: Chunk, observer: Observer) -> Iterator[Scene]:
        """Yield the samples of a long static chunk, and then, if the caller goes on, the whole chunk."""
        if measurement.can_sample(chunk, self._sampled_from_seconds):
            yield measurement.of_samples(chunk, observer)
        yield measurement.of_all_frames(chunk, observer)
