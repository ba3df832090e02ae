"""The frozen description of a video predictor, and the named ones that ``gwm segment`` runs."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from model.errors import InputError
from model.video.chunk import Pipeline
from model.video.cues.colour import ColourSelfTraining
from model.video.cues.subject import SubjectSelection
from model.video.cues.trained import TrainedCue
from model.video.detection import Detection
from model.video.first_student import FirstStudentPipeline
from model.video.flow import FlowConfig
from model.video.pipelines import Default, Guided, GuidedResting, Resting, WithoutFeatures
from model.video.realtime import Realtime
from model.video.refinement import CrfRefinement, LearnedRefinement, Refinement
from model.video.tracking.identities import TrackFilter
from model.video.tracking.sam2 import Sam2Tracking
from model.video.trained_method import TrainedMethod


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

    @property
    def is_for_subject(self) -> bool:
        """Whether it segments only the main subject."""
        return isinstance(self.pipeline, Default) and self.pipeline.subject is not None

    def with_settings(self, **fields: Any) -> PredictorConfig:
        """Return a copy whose pipeline has these fields replaced, such as ``fusion=Fusion(threshold=0.5)``."""
        return replace(self, pipeline=replace(self.pipeline, **fields))

    def for_subject(self) -> PredictorConfig:
        """Return a copy of the default pipeline that segments only the main subject."""
        return (
            self
            if self.is_for_subject
            else replace(self.with_settings(subject=SubjectSelection()), name=f"{self.name}-subject")
        )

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
            f"max_pixels={max_pixels} does not apply to this model or to resting: expected the default "
            "pipeline, the model realtime or a detector; leave it out"
        )


_FLOW = FlowConfig(estimator="dis", side_px=854, static_side_px=427, max_frame_rate=10.0, static_max_frame_rate=40.0)
_COARSE = LearnedRefinement(object_side_px=110, min_side_px=0)
_FULL: dict[str, Any] = {"flow": _FLOW, "refinement": LearnedRefinement()}
_QUICK: dict[str, Any] = {
    "flow": replace(_FLOW, estimator="dis-light", static_max_frame_rate=18.0),
    "refinement": _COARSE,
}
_QUICK_CUE: dict[str, Any] = {
    **_QUICK,
    "cue": TrainedCue(interval_seconds=0.25),
    "model_proposals": replace(Guided().model_proposals, keyframe_seconds=0.5, num_patches=720),
}

DEFAULT = PredictorConfig(name="default", pipeline=Default(**_FULL))
"""Motion, an objectness prior and per-clip self-training."""

SUBJECT = DEFAULT.for_subject()
"""``--subject``: only the main subject."""

QUICK = PredictorConfig(name="quick", pipeline=Default(**_QUICK))
"""``--quick``: cheaper optical flow and a coarser refinement."""

DEFAULT_RESTING = PredictorConfig(name="default-resting", pipeline=Resting(**_FULL))
"""``--resting``: also segments what never moves."""

QUICK_RESTING = PredictorConfig(name="quick-resting", pipeline=Resting(**_QUICK))
"""Both options."""

GUIDED = PredictorConfig(name="guided", pipeline=Guided(**_FULL))
"""A model of the default training, as a cue of the default pipeline."""

GUIDED_QUICK = PredictorConfig(name="guided-quick", pipeline=Guided(**_QUICK_CUE))
"""The same with ``--quick``."""

GUIDED_RESTING = PredictorConfig(name="guided-resting", pipeline=GuidedResting(**_FULL))
"""The same with ``--resting``."""

GUIDED_QUICK_RESTING = PredictorConfig(name="guided-quick-resting", pipeline=GuidedResting(**_QUICK_CUE))
"""The same with both options."""

NO_FEATURES = PredictorConfig(name="no-features", pipeline=WithoutFeatures(**_FULL, colour=ColourSelfTraining()))
"""``GWM_FEATURES=none``: a U-Net that is self-trained on colours replaces DINOv2, so nothing is downloaded."""

NO_FEATURES_QUICK = PredictorConfig(name="no-features-quick", pipeline=WithoutFeatures(**_QUICK))
"""Motion and background subtraction alone."""

MOTION_MODEL = PredictorConfig(
    name="motion-model",
    pipeline=WithoutFeatures(
        flow=replace(QUICK.flow, static_side_px=None, max_frame_rate=18.0), subtracts_background=False
    ),
)
"""A motion network that the user trained."""

TRAINED_METHOD = PredictorConfig(name="trained-method", pipeline=TrainedMethod())
"""A model of GWM, AMD or IMAS."""

REFINED_METHOD = PredictorConfig(name="refined-method", pipeline=TrainedMethod(refinement=LearnedRefinement()))
"""The same for a model with a linear decoder on DINOv2, whose masks need the mask refiner."""

REALTIME = PredictorConfig(name="realtime", pipeline=Realtime())
"""The bundled real-time model, or one that was fine-tuned from it."""

FIRST_STUDENT = PredictorConfig(name="realtime", pipeline=FirstStudentPipeline(refinement=_COARSE))
"""A real-time model from before 0.4.0. Its masks are refined only while the camera moves."""


DETECTOR = PredictorConfig(
    name="detector",
    pipeline=Detection(
        fallback=DEFAULT.pipeline, fallback_without_features=NO_FEATURES.pipeline, refinement=DEFAULT.refinement
    ),
)
"""A trained detector, with the default pipeline for footage that it may not suit."""
