"""The first and the last step of the pipelines that start from the motion network."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field, replace

from jaxtyping import Float
from torch import Tensor

from model.masks import Image
from model.video._chunk import Chunk, ChunkResult, Networks, Observer, OnProgress, Pipeline
from model.video._flow import ChunkFlow
from model.video._spool import FrameSpool, ProbabilitySpool
from model.video.camera import CameraEstimation, CameraMotion
from model.video.cues.change import BackgroundSubtraction, Change
from model.video.cues.motion import Motion, MotionSegmentation
from model.video.cues.objectness import Keyframes
from model.video.tracking.instances import InstanceTracking
from model.video.tracking.multi_object import MultiObjectTracking


@dataclass(frozen=True, kw_only=True)
class FromMotion(Pipeline):
    """Stores a chunk and segments its motion; after the other cues, subtracts the background and tracks."""

    camera: CameraEstimation | None = field(default_factory=CameraEstimation)
    """Finds the static stretches. With None, the camera always counts as moving."""
    motion: MotionSegmentation = field(default_factory=MotionSegmentation)
    """Finds what moves independently of the camera."""
    change: BackgroundSubtraction = field(default_factory=BackgroundSubtraction)
    """Compares the frames of a static camera with the empty scene."""
    subtracts_background: bool = True
    """Whether it does. The masks of a user's motion network are left as they are."""
    static_tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Tracks the many objects that pass a static camera."""
    tracking: InstanceTracking = field(default_factory=InstanceTracking)
    """Tracks the few objects that a camera follows."""

    @property
    def max_side_px(self) -> int:
        """That of the optical flow, unless background subtraction is set to more."""
        return max(self.flow.side_px, round((2 * self.change.detection.max_pixels) ** 0.5))

    def _store(self, images: Iterable[Image], frame_rate: float) -> Chunk:
        """Store the frames, and estimate the camera's motion. The result has no optical flow yet."""
        large, small = FrameSpool(as_jpeg=True), FrameSpool(as_jpeg=False)
        for image in images:
            large.append(image)
            small.append(self.change.detection.resize(image))
        camera = self.camera.estimate(small, frame_rate) if self.camera else CameraMotion.moving(small)
        return Chunk(images=large, frame_rate=frame_rate, camera=camera, flow=ChunkFlow())

    def _measure(self, chunk: Chunk, networks: Networks, observer: Observer) -> tuple[Chunk, Motion]:
        """Add the optical flow, and segment it."""
        flow, motion = self.motion.segment(chunk.images, chunk.frame_rate, chunk.camera, self.flow, networks, observer)
        return replace(chunk, flow=flow), motion

    def _subtract(self, chunk: Chunk, networks: Networks) -> Change | None:
        """Return what background subtraction finds on its own; None if it does not apply."""
        applies = chunk.camera.is_static and self.subtracts_background and len(chunk) > 2
        return self.change.find(chunk, networks.foreground) if applies and networks.foreground else None

    def _finish(
        self,
        chunk: Chunk,
        foreground: Float[Tensor, "t h w"],
        change: Change | None,
        keyframes: Keyframes | None,
        networks: Networks,
        on_progress: OnProgress,
    ) -> ChunkResult:
        """Sharpen the foreground of a static camera by background subtraction, and assign ids."""
        if change and networks.foreground:
            change = self.change.complete(chunk, change, foreground, networks.foreground, on_progress)
            if change.sharp_frames:
                return self._finish_static(chunk, change, list(foreground), keyframes, networks)
        masks = self._correct(chunk, ProbabilitySpool(foreground), (), keyframes, networks)
        tracks = self.tracking.track(masks.groups(), chunk.flow, keyframes, networks)
        return ChunkResult(segments=masks, tracks=tracks, is_stills=chunk.is_stills)

    def _finish_static(
        self, chunk: Chunk, change: Change, prior: Sequence[Tensor], keyframes: Keyframes | None, networks: Networks
    ) -> ChunkResult:
        return self._track_static(chunk, change, prior, networks)

    def _track_static(self, chunk: Chunk, change: Change, prior: Sequence[Tensor], networks: Networks) -> ChunkResult:
        tracks = self.static_tracking.track(change.masks, change.camera, chunk.frame_rate, networks.instances)
        tracks = self.static_tracking.without_scenery(tracks, prior, chunk.frame_rate)
        return ChunkResult(
            segments=change.masks,
            tracks=replace(tracks, zoom=change.camera.num_pixels / chunk.camera.num_pixels),
            sharp_frames=change.sharp_frames,
            has_static_camera=True,
            is_stills=chunk.is_stills,
        )

    def _correct(
        self,
        chunk: Chunk,
        masks: ProbabilitySpool,
        sharp: Container[int],
        keyframes: Keyframes | None,
        networks: Networks,
    ) -> ProbabilitySpool:
        """Return the masks that are tracked. A subclass applies a further cue here."""
        return masks
