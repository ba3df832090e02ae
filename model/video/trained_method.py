"""The pipeline of a model that segments single images."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import ClassVar

from model.masks.shapes import Image
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.cues.segments import ImageSegmentation
from model.video.foreground import ForegroundDetection
from model.video.spool import FrameSpool
from model.video.tracking.multi_object import MultiObjectTracking


@dataclass(frozen=True, kw_only=True)
class TrainedMethod(Pipeline):
    """A model of GWM, AMD or IMAS segments every frame, and motion selects the foreground segments."""

    reports_progress: ClassVar[bool] = False

    segmentation: ImageSegmentation = field(default_factory=ImageSegmentation)
    """Runs the model and selects the foreground."""
    object_tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Splits the foreground into objects."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the frames as they arrive. Only small copies are kept, for the tracker."""
        frames = FrameSpool(as_jpeg=False)

        def stored() -> Iterator[Image]:
            for image in images:
                frames.append(ForegroundDetection().resize(image))
                yield image

        flow, segments, evidence = self.segmentation.segment(stored(), self.flow, networks, observer)
        grouping = self.segmentation.foreground(evidence, networks)
        tracks = self.object_tracking.track_segments(segments, grouping.segments, frames, frame_rate, networks)
        is_stills = len(flow) <= MAX_BURST_FRAMES or flow.fails
        return ChunkResult(segments=segments, grouping=grouping, evidence=evidence, tracks=tracks, is_stills=is_stills)
