"""The ``Stage`` interface, by which a preset was a list of steps that updated one ``Chunk``.

A built-in stage is now a field of the pipeline. A user's stage runs after the pipeline has found the foreground, and
the objects are then tracked again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, fields, is_dataclass, make_dataclass, replace
from functools import cache
from typing import Any, ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model._legacy.importer import Keywords
from model.errors import InputError
from model.foreground import ClipEvidence, Grouping
from model.masks import Image, downscale
from model.video import (
    FRAME_RATE,
    ChunkResult,
    ChunkTracks,
    FlowConfig,
    FrameBatch,
    FrameSpool,
    Networks,
    Observer,
    OnBatch,
    Pipeline,
    PredictorConfig,
    ProbabilitySpool,
    Sam2Tracking,
    presets,
)
from model.video._flow import ChunkFlow, batches_with_flow
from model.video._masks import Cue, logit_mean
from model.video.cues.motion import MotionSegmentation
from model.video.tracking.multi_object import MultiObjectTracking

_TRACKED_SIDE_PX = 320
_TIME_LAPSE_SETTINGS = {
    "weak_area": 0.003,
    "confirming_area": 0.0005,
    "slow_probability": 0.6,
    "slow_area": 0.01,
    "time_lapse_stride": 4,
    "time_lapse_gaps": (1, -1, 3, -3),
    "time_lapse_side_px": 427,
    "segmentation": MotionSegmentation(),
}


@dataclass(kw_only=True, eq=False)
class Chunk:
    """What a stage reads and updates. Most need only ``foregrounds`` and ``set_foreground``."""

    networks: Networks
    kept: defaultdict[str, dict[int, Image]] = field(default_factory=lambda: defaultdict(dict))
    """Frames that stages keep in ``observe``, by a name of their choice and by frame index."""
    segments: ProbabilitySpool = field(default_factory=ProbabilitySpool)
    grouping: Grouping = field(default_factory=lambda: Grouping(segments=(1,), rule="method", score=1.0))
    evidence: ClipEvidence = field(default_factory=lambda: ClipEvidence(2))
    cues: dict[str, Cue] = field(default_factory=dict)
    """Further masks [t, h, w], which are averaged in logit space with the foreground, whose weight is 1."""
    warning: str | None = None
    flow_config: FlowConfig = field(default_factory=FlowConfig)
    flow: ChunkFlow = field(default_factory=ChunkFlow)
    """Of every frame, once all have been observed."""
    stride: int = 1
    weak_motion: None = None
    """The pipeline has confirmed or dropped it before a user's stage runs, and has freed the keyframes."""
    keyframes: None = None
    static_frames: Sequence[Image] | None = None
    """Small copies of all frames, if the camera is static."""
    is_refined: bool = False
    """Set it to skip the refinement."""
    tracks: ChunkTracks | None = None
    """Set them to skip the tracker."""
    on_batch: OnBatch | None = None
    on_progress: Callable[[float], None] = lambda fraction: None

    @property
    def num_frames(self) -> int:
        """The number of segmented frames."""
        return len(self.segments)

    def foreground(self, frame: int) -> Float[Tensor, "h w"]:
        """Return the foreground probability of one frame."""
        return self.segments.group(frame, self.grouping.segments)

    def foregrounds(self) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the foreground probability of every frame."""
        return iter(self.segments.groups(self.grouping.segments))

    def set_foreground(self, masks: Iterable[Float[Tensor, "h w"]]) -> None:
        """Replace the result with one soft mask per frame."""
        self.segments = ProbabilitySpool(masks)
        self.grouping = replace(self.grouping, segments=(1,))


@dataclass(frozen=True, kw_only=True)
class Stage(ABC):
    """A user's step. ``PredictorConfig.with_stage`` adds it to a preset."""

    relative_cost: ClassVar[float] = 0.0

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:  # noqa: B027
        """Look at the next frames, which come without optical flow. Keep what ``run`` needs in ``chunk.kept``."""

    @abstractmethod
    def run(self, chunk: Chunk) -> None:
        """Update the chunk, after all frames were observed."""


@Keywords(_TIME_LAPSE_SETTINGS).added_to
@dataclass(frozen=True, kw_only=True)
class MotionVerification:
    """Settings that now belong to ``MotionSegmentation``."""

    confident_probability: float = 0.9
    window_frames: int = 24
    static_camera_area: float = 0.0005
    moving_camera_area: float = 0.005


@dataclass(frozen=True, kw_only=True)
class Propagation:
    """The setting that is now ``Fusion.appearance_factor``."""

    weight_factor: float = 0.5


@property  # type: ignore[misc]
def stages(config: PredictorConfig) -> tuple[Any, ...]:
    """The settings of the pipeline's steps, the user's stages, and SAM 2 if it is used."""
    pipeline = config.pipeline
    values = (getattr(pipeline, each.name) for each in fields(pipeline) if each.name not in ("flow", "refinement"))
    own = getattr(pipeline, "stages", ())
    return (*filter(is_dataclass, values), *own, *([config.sam2] if config.sam2 else []))


def with_stage(config: PredictorConfig, stage: Any) -> PredictorConfig:
    """Return a copy in which ``stage`` replaces the settings of its class. A user's ``Stage`` is added if it is new.

    Raises:
        InputError: if the preset has no such step.
    """
    pipeline: Any = config.pipeline
    if isinstance(stage, Stage):
        return replace(config, pipeline=_with_own_stage(pipeline, stage))
    if isinstance(stage, Sam2Tracking):
        return replace(config, sam2=stage)
    if isinstance(stage, Propagation) and hasattr(pipeline, "fusion"):
        stage = replace(pipeline.fusion, appearance_factor=stage.weight_factor)
    if isinstance(stage, MotionVerification) and hasattr(pipeline, "motion"):
        settings = {each.name: getattr(stage, each.name) for each in fields(MotionVerification)}
        stage = replace(pipeline.motion, window_seconds=settings.pop("window_frames") / FRAME_RATE, **settings)
    for name in pipeline.__dataclass_fields__:
        if type(getattr(pipeline, name)).__name__ == type(stage).__name__:
            return config.with_settings(**{name: stage})
    names = ", ".join(type(each).__name__ for each in config.stages)  # type: ignore[attr-defined]
    raise InputError(f"preset {config.name} has no stage {type(stage).__name__}: expected one of {names}")


def with_stationary_objects(config: PredictorConfig) -> PredictorConfig:
    """Return the variant of ``DEFAULT`` or ``QUICK`` that ``--resting`` selects: it also segments what never moves."""
    resting = presets.DEFAULT_RESTING.pipeline
    disabled = {each.name for each in fields(resting) if getattr(resting, each.name) in (None, False)} - {"refinement"}
    kept = {each.name: getattr(config.pipeline, each.name) for each in fields(resting) if each.name not in disabled}
    return replace(config, name=f"{config.name}-resting", pipeline=replace(resting, **kept))


def _with_own_stage(pipeline: Any, stage: Stage) -> Pipeline:
    if pipeline.is_causal:
        raise InputError(f"{type(pipeline).__name__} segments frame by frame and takes no stage: choose another preset")
    by_class = {type(each): each for each in (*getattr(pipeline, "stages", ()), stage)}
    settings = {each.name: getattr(pipeline, each.name) for each in fields(pipeline)}
    kind: Any = type(pipeline)
    if not hasattr(pipeline, "stages"):
        kind = _with_stages(kind)
    return kind(**settings | {"stages": tuple(by_class.values())})


@cache
def _with_stages(kind: Any) -> Any:
    """Return a subclass of a pipeline that also runs the stages in its field ``stages``."""

    def segment(
        self: Any, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        chunk = Chunk(networks=networks, flow_config=self.flow, on_batch=observer.on_batch)
        small = FrameSpool(as_jpeg=False)
        result = kind.segment(self, _observed(images, self.stages, chunk, small), frame_rate, networks, observer)
        for batch in batches_with_flow(small, networks.flow_estimator, self.flow):
            chunk.flow.extend(batch.flows, batch.images)
        chunk.static_frames = small if result.has_static_camera else None
        _run(self.stages, chunk, result)
        result = replace(result, sharp_frames=range(len(small))) if chunk.is_refined else result
        foreground = chunk.grouping.segments
        tracks = chunk.tracks or MultiObjectTracking().track_segments(
            chunk.segments, foreground, small, frame_rate, networks
        )
        return replace(result, segments=chunk.segments, grouping=chunk.grouping, tracks=tracks, warning=chunk.warning)

    own = [("stages", tuple[Stage, ...], ())]
    name = f"{kind.__name__}WithStages"
    return make_dataclass(name, own, bases=(kind,), namespace={"segment": segment}, frozen=True, kw_only=True)


def _observed(images: Iterable[Image], own: Iterable[Stage], chunk: Chunk, small: FrameSpool) -> Iterator[Image]:
    for index, image in enumerate(images):
        small.append(downscale(image, _TRACKED_SIDE_PX))
        for stage in own:
            stage.observe(chunk, FrameBatch(start=index, images=[image], flows=[{}]))
        yield image


def _run(own: Iterable[Stage], chunk: Chunk, result: ChunkResult) -> None:
    chunk.segments = result.segments
    chunk.grouping = result.grouping
    chunk.evidence = result.evidence
    chunk.warning = result.warning
    for stage in own:
        stage.run(chunk)
        if chunk.cues:
            chunk.set_foreground(logit_mean([Cue(torch.stack(list(chunk.foregrounds())), 1.0), *chunk.cues.values()]))
            chunk.cues.clear()
