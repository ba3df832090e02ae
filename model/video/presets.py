"""The pipelines that ``gwm segment`` runs. A preset's name is stored with every result."""

from __future__ import annotations

from dataclasses import replace

from model.video._config import PredictorConfig
from model.video._flow import FlowConfig
from model.video.stages.background_subtraction import BackgroundSubtraction
from model.video.stages.colour_self_training import ColourSelfTraining
from model.video.stages.fusion import Fusion
from model.video.stages.image_segmentation import ImageSegmentation
from model.video.stages.motion_segmentation import MotionSegmentation
from model.video.stages.motion_verification import MotionVerification
from model.video.stages.multi_object_tracking import MultiObjectTracking
from model.video.stages.objectness import ObjectnessPrior
from model.video.stages.pause_filling import PauseFilling
from model.video.stages.propagation import Propagation
from model.video.stages.refinement import LearnedRefinement
from model.video.stages.self_training import SelfTraining
from model.video.stages.student import StudentSegmentation
from model.video.stages.tracking import InstanceTracking

DEFAULT = PredictorConfig(
    name="default",
    flow=FlowConfig(estimator="dis", side_px=854, static_side_px=427, stride=2, dense_up_to_frames=128),
    stages=(
        MotionSegmentation(),  # optical flow -> probability that a pixel moves independently of the camera
        MotionVerification(),  # sets weak motion aside, and looks for slow motion in a time lapse
        PauseFilling(),  # propagates masks through frames in which an object stands still
        ObjectnessPrior(),  # DINOv2 features of keyframes -> probability that a patch shows an object
        SelfTraining(),  # fine-tunes the objectness head on this clip's refined pseudo-labels
        Propagation(),  # warps the keyframes' masks to all other frames
        Fusion(),  # averages motion and appearance in logit space
        BackgroundSubtraction(),  # static camera: a network compares each frame with the empty scene
        MultiObjectTracking(),  # static camera: tracks objects from entry to exit
        InstanceTracking(),  # otherwise: splits the foreground into objects by appearance and motion
    ),
    refinement=LearnedRefinement(),  # aligns the masks with image edges
    max_side_px=854,
)
"""Motion, an objectness prior and per-clip self-training."""

QUICK = replace(
    DEFAULT.with_stage(ObjectnessPrior(keyframe_stride=6)),
    name="quick",
    flow=FlowConfig(estimator="dis-light", side_px=854, static_side_px=427, stride=2),
    refinement=LearnedRefinement(object_side_px=110, min_side_px=0),
)
"""``--quick``: the same stages with cheaper optical flow, half as many keyframes and a coarser refinement."""

_MOTION = (MotionSegmentation(), MotionVerification(), PauseFilling())
_STATIC_CAMERA = (BackgroundSubtraction(), MultiObjectTracking())

NO_FEATURES = replace(
    DEFAULT, name="no-features", stages=(*_MOTION, ColourSelfTraining(), *_STATIC_CAMERA, InstanceTracking())
)
"""``GWM_FEATURES=none``: a U-Net that is self-trained on colours replaces DINOv2, so nothing is downloaded."""

NO_FEATURES_QUICK = replace(QUICK, name="no-features-quick", stages=(*_MOTION, *_STATIC_CAMERA, InstanceTracking()))
"""Motion and background subtraction alone."""

MOTION_MODEL = replace(
    QUICK,
    name="motion-model",
    flow=replace(QUICK.flow, static_side_px=None),
    stages=(*_MOTION, InstanceTracking()),
    refinement=None,
)
"""A motion network that the user trained."""

TRAINED_METHOD = PredictorConfig(name="trained-method", stages=(ImageSegmentation(), InstanceTracking()))
"""A model of GWM, AMD or IMAS: its network segments every frame, and motion selects the foreground segments."""

REALTIME = PredictorConfig(
    name="realtime",
    flow=FlowConfig(gaps=()),
    stages=(StudentSegmentation(), MultiObjectTracking()),
    refinement=QUICK.refinement,  # only with a moving camera
)
"""A student of the default pipeline: one small network and the tracker, without optical flow or DINOv2."""


def with_stationary_objects(config: PredictorConfig) -> PredictorConfig:
    """Return the variant of ``DEFAULT`` or ``QUICK`` that ``--resting`` selects: it also segments what never moves."""
    prior = next(stage for stage in config.stages if isinstance(stage, ObjectnessPrior))
    stages = config.with_stage(replace(prior, include_stationary=True)).stages
    kept = tuple(stage for stage in stages if stage not in _STATIC_CAMERA)  # they would remove stationary objects
    return replace(config, name=f"{config.name}-resting", stages=kept, flow=replace(config.flow, static_side_px=None))
