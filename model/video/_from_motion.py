"""The first and the last step of the pipelines that start from the motion network."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import InitVar, dataclass, field, replace

import torch
from jaxtyping import Float
from torch import Tensor

from model.masks import Image
from model.video._chunk import Chunk, ChunkResult, Networks, Observer, OnProgress, Pipeline
from model.video._flow import ChunkFlow
from model.video._former import WithFormerSettings
from model.video._spool import FrameSpool
from model.video.camera import CameraEstimation, CameraMotion
from model.video.cues.change import BackgroundSubtraction, Change
from model.video.cues.motion import Motion, MotionSegmentation
from model.video.cues.objectness import Keyframes
from model.video.tracking.appearance import with_appearance
from model.video.tracking.instances import InstanceTracking
from model.video.tracking.multi_object import MultiObjectTracking


@dataclass(frozen=True, kw_only=True)
class FromMotion(Pipeline, WithFormerSettings):
    """Stores a chunk and segments its motion; after the other cues, subtracts the background and tracks."""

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
    tracking: InitVar[InstanceTracking] = InstanceTracking()  # noqa: RUF009
    """Deprecated, and without effect."""

    @property
    def max_side_px(self) -> int:
        """That of the optical flow, unless background subtraction is set to more."""
        return max(self.flow.side_px, round((2 * self.change.detection.max_pixels) ** 0.5))

    def _store(self, images: Iterable[Image], frame_rate: float) -> Chunk:
        """Store the frames, and estimate the camera's motion. The result has no optical flow yet."""
        large = FrameSpool(as_jpeg=True)
        small = FrameSpool(as_jpeg=False)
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

    def _sharpen(
        self,
        chunk: Chunk,
        foreground: Float[Tensor, "t h w"],
        first: Change | None,
        networks: Networks,
        on_progress: OnProgress,
    ) -> Change:
        """Return the foreground at the size of the camera's images, by background subtraction where that applies."""
        if first and networks.foreground:
            return self.change.complete(chunk, first, foreground, networks.foreground, on_progress).registered()
        return Change.of(chunk.camera, foreground)

    def _track(
        self, chunk: Chunk, found: Change, prior: Iterable[Tensor], keyframes: Keyframes | None, networks: Networks
    ) -> ChunkResult:
        """Assign the ids. ``prior`` has the other cues' masks, by which background subtraction's scenery is removed."""
        sharp = found.sharp_frames
        detector = networks.instances if sharp else networks.close_ups or networks.instances
        tracks = self.static_tracking.track(found.masks, found.camera, chunk.frame_rate, detector)
        if sharp:
            known = (mask if frame in sharp else torch.ones(1, 1) for frame, mask in enumerate(prior))
            tracks = self.static_tracking.without_scenery(tracks, list(known), chunk.frame_rate)
        else:
            tracks = with_appearance(replace(tracks, is_exact=False), keyframes, networks.instance_embedding)
        return ChunkResult(
            segments=found.masks,
            tracks=replace(tracks, zoom=found.camera.num_pixels / chunk.camera.num_pixels),
            sharp_frames=sharp,
            has_static_camera=bool(sharp),
            is_stills=chunk.is_stills,
        )
