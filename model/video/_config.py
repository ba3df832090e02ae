"""The frozen description of a video predictor."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from model.errors import InputError
from model.video._chunk import Stage
from model.video._flow import FlowConfig
from model.video._identities import TrackFilter
from model.video.stages.refinement import CrfRefinement, Refinement
from model.video.stages.sam2_tracking import Sam2Tracking


@dataclass(frozen=True, kw_only=True)
class PredictorConfig:
    """Everything but the network weights that determines the masks of a ``VideoPredictor``."""

    name: str
    """Name of the preset, which results store."""
    stages: tuple[Stage, ...]
    """Applied to each chunk in this order, at the networks' resolution. The first one segments the frames."""
    flow: FlowConfig = field(default_factory=FlowConfig)
    """How the optical flow that all stages share is computed."""
    track_filter: TrackFilter = field(default_factory=TrackFilter)
    """Which tracks are too small or too short to report."""
    refinement: Refinement | None = None
    """Applied last, to each frame at its full resolution. With None, masks are only upsampled."""
    max_side_px: int | None = None
    """The stages see frames downscaled to this longer side. With None, they see the full resolution."""
    supervised_teacher: str | None = field(default=None, repr=False)  # the repr is in the cache key of results
    """Name of a network that was trained on human masks and whose output the segmenter learned from."""

    @property
    def crf(self) -> str | None:
        """Name of the dense CRF parameters of the refinement, if there is one."""
        return self.refinement.preset if isinstance(self.refinement, CrfRefinement) else None

    @property
    def supervised_model(self) -> str | None:
        """Name of the network that brings human masks into the result; None for a label-free preset."""
        return "SAM 2" if any(isinstance(stage, Sam2Tracking) for stage in self.stages) else self.supervised_teacher

    def with_stage(self, stage: Stage) -> PredictorConfig:
        """Return a copy in which ``stage`` replaces the stage of its class, for example to change a threshold."""
        if not any(type(each) is type(stage) for each in self.stages):
            names = ", ".join(type(each).__name__ for each in self.stages)
            raise InputError(f"preset {self.name} has no stage {type(stage).__name__}: expected one of {names}")
        return replace(self, stages=tuple(stage if type(each) is type(stage) else each for each in self.stages))
