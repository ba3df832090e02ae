"""The pipeline of a legacy student."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import ClassVar

from model.masks import Image
from model.video._chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.camera import CameraEstimation
from model.video.former._segmentation import StudentSegmentation
from model.video.tracking.multi_object import MultiObjectTracking


@dataclass(frozen=True, kw_only=True)
class LegacyRealtime(Pipeline):
    """A legacy student and the tracker. It compares each frame with a plate of the whole chunk."""

    uses_flow: ClassVar[bool] = False

    camera: CameraEstimation = field(default_factory=CameraEstimation)
    """Finds the static stretches, which get a background plate."""
    student: StudentSegmentation = field(default_factory=StudentSegmentation)
    """Runs the network."""
    tracking: MultiObjectTracking = field(default_factory=lambda: MultiObjectTracking(linking=None))
    """Assigns the ids. Linking would change which short tracks are removed, and so the masks."""
    refines_static: bool = False
    """Whether the preset's refinement also applies with a static camera, where the plate already gives sharp edges."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment each stretch against its plate, or against neighbouring frames while the camera moves."""
        frames = self.student.read(images, networks, observer.on_frames)
        camera = self.camera.estimate(frames, frame_rate)
        masks, with_plate = self.student.segment(camera, networks, observer.on_progress)
        return ChunkResult(
            segments=masks,
            tracks=self.tracking.track(masks, camera, frame_rate),
            sharp_frames=() if self.refines_static else with_plate,
            has_static_camera=bool(with_plate),
            is_stills=len(frames) <= MAX_BURST_FRAMES,
            warning=self.student.warning(frames, networks),
        )
