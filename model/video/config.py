"""The frozen description of a video predictor."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from model.errors import InputError
from model.video.chunk import Pipeline
from model.video.detection import Detection
from model.video.flow import FlowConfig
from model.video.pipelines import Default, WithoutFeatures
from model.video.realtime import Realtime
from model.video.refinement import CrfRefinement, Refinement
from model.video.tracking.identities import TrackFilter
from model.video.tracking.sam2 import Sam2Tracking


@dataclass(frozen=True, kw_only=True)
class PredictorConfig:
    """Everything but the network weights that determines the masks of a ``VideoPredictor``."""

    name: str
    """Name of the preset, which results store."""
    pipeline: Pipeline
    """Segments and tracks each chunk, at the networks' resolution."""
    sam2: Sam2Tracking | None = None
    """Lets SAM 2 track the objects that the pipeline has found."""
    track_filter: TrackFilter = field(default_factory=TrackFilter)
    """Which tracks are too small or too short to report."""
    supervised_teacher: str | None = None
    """Name of a network that was trained on human masks and whose output the segmenter learned from."""

    @property
    def flow(self) -> FlowConfig:
        """The pipeline's optical flow."""
        return self.pipeline.flow

    @property
    def refinement(self) -> Refinement | None:
        """The pipeline's refinement."""
        return self.pipeline.refinement

    @property
    def max_side_px(self) -> int | None:
        """The longer side to which the pipeline's frames are downscaled; None if it needs the full resolution."""
        return self.pipeline.max_side_px

    @property
    def crf(self) -> str | None:
        """Name of the dense CRF parameters of the refinement, if there is one."""
        return self.refinement.preset if isinstance(self.refinement, CrfRefinement) else None

    @property
    def supervised_model(self) -> str | None:
        """Name of the network that brings human masks into the result; None for a label-free preset."""
        return "SAM 2" if self.sam2 else self.supervised_teacher

    def with_settings(self, **fields: Any) -> PredictorConfig:
        """Return a copy whose pipeline has these fields replaced, such as ``fusion=Fusion(threshold=0.5)``."""
        return replace(self, pipeline=replace(self.pipeline, **fields))

    def with_max_pixels(self, max_pixels: int) -> PredictorConfig:
        """Return a copy that analyses the frames of a static camera at about this many pixels, whatever they show.

        Raises:
            InputError: if the pipeline does not use ``ForegroundNetwork``.
        """
        pipeline = self.pipeline
        fixed = dict[str, Any](max_pixels=max_pixels, zooms=False)
        if isinstance(pipeline, Detection):
            fallbacks = {name: getattr(pipeline, name) for name in ("fallback", "fallback_without_features")}
            for name, other in fallbacks.items():
                with suppress(InputError):  # one without a resolution for static cameras
                    fallbacks[name] = other and replace(self, pipeline=other).with_max_pixels(max_pixels).pipeline
            return self.with_settings(max_pixels=max_pixels, **fallbacks)
        if isinstance(pipeline, Realtime):
            stream = pipeline.stream
            return self.with_settings(stream=replace(stream, detection=replace(stream.detection, **fixed)))
        if isinstance(pipeline, Default | WithoutFeatures) and pipeline.camera and pipeline.subtracts_background:
            change = pipeline.change
            return self.with_settings(change=replace(change, detection=replace(change.detection, **fixed)))
        raise InputError(
            f"max_pixels={max_pixels} does not apply to this model or to resting: expected the default pipeline, the "
            "model realtime or a detector; leave it out"
        )
