"""What a pipeline gets and returns. Everything here is immutable, so a step can affect another only by its result."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar, NamedTuple

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn

from model.foreground.choose import Grouping, SegmentRoles
from model.foreground.evidence import ClipEvidence
from model.masks.shapes import Image
from model.masks.soft import resize_mask
from model.methods.base import Method, Segmenter
from model.methods.things import Things
from model.networks.foreground_network import ForegroundNetwork, InstanceNetwork
from model.optical_flow.estimator import OpticalFlowEstimator
from model.sam2.network import Sam2
from model.types import Segmentation
from model.video.cache import MeasurementCache
from model.video.camera import CameraMotion
from model.video.flow import ChunkFlow, FlowConfig, FrameBatch
from model.video.kinds import Kind, KindClassifier
from model.video.refinement import Refinement
from model.video.spool import ProbabilitySpool, unpacked_cells
from model.video.tracking.identities import ChunkTracks

MAX_BURST_FRAMES = 10
"""Camera traps take up to this many stills per trigger."""

OnBatch = Callable[[FrameBatch, Segmentation], None]
"""Receives the frames that ``Networks.segmenter`` segmented, with its output."""

OnProgress = Callable[[float], None]
"""Receives the finished fraction of some work."""


class Reference(NamedTuple):
    """The patches of a keyframe, by which its moving objects are recognised while they pause."""

    features: Float[Tensor, "c n"]
    is_moving: Bool[np.ndarray, " n"]


NeedsMemory = Callable[[Sequence[Reference]], bool]
"""Receives the references of the shot's previous chunk, and returns whether they change a chunk's masks."""


def needs_no_memory(earlier: Sequence[Reference]) -> bool:
    """Return False."""
    return False


@dataclass(frozen=True, kw_only=True, eq=False)
class Networks:
    """The trained parts of a predictor. A pipeline takes the ones that it needs."""

    segmenter: Segmenter
    """The motion network, a student, or a trained GWM, AMD or IMAS."""
    flow_estimator: OpticalFlowEstimator | None = None
    """With None there is no optical flow, and the foreground segments are selected by appearance."""
    objectness: Callable[[], Things] | None = None
    """Returns a model of the method ``things``, which gives the objectness if ``bundled_cue`` gives no head."""
    cue: Method | None = None
    """A model of the default training, on ``device``, which is fused with the masks of the pipeline."""
    bundled_cue: Callable[[], Method | None] | None = None
    """Returns DINOv2 with the bundled head. It is a function so that the weights can load in the background."""
    instance_embedding: nn.Module | None = None
    """An ``InstanceEmbedding``. With None, the subjects of two shots are matched by position alone."""
    foreground: ForegroundNetwork | None = None
    """Folded, on ``device``: the bundled one, or a student's own. With None, there is no background subtraction."""
    following: ForegroundNetwork | None = None
    """Takes the place of ``foreground`` while the plate follows a moving camera."""
    faint: ForegroundNetwork | None = None
    """Takes its place in the hazy frames of a stream, which then reports only objects of which it is sure. For the
    bundled model and a student with ``sees_faint`` it is ``foreground``, so that every frame counts as hazy."""
    instances: InstanceNetwork | None = None
    """Folded, on ``device``. With None, each connected component is detected as one object."""
    close_ups: InstanceNetwork | None = None
    """Takes the place of ``instances`` where no static camera has a plate. It splits fewer large objects."""
    refiner: nn.Module | None = None
    """A ``MaskRefiner`` on ``device``. With None, a dense CRF refines the masks instead."""
    sam2: Sam2 | None = None
    """On ``device``; only a preset with ``Sam2Tracking`` needs it."""
    roles: SegmentRoles | None = None
    """Which segments of ``segmenter`` were usually the foreground during training, if that is known."""
    kinds: KindClassifier | None = None
    """Gives each track a kind, if the model has learned any."""
    references: Sequence[Reference] = ()
    """The memory of the shot: ``ChunkResult.references`` of its previous chunk. ``VideoPredictor`` sets it."""
    cache: MeasurementCache | None = None
    """Shares measurements with other predictors of the same frames. It does not change the masks."""
    default: Callable[[], Networks | None] = lambda: None
    """Returns the networks of the default pipeline, for footage that a detector may not suit.

    Without DINOv2 they have no ``head``."""
    device: torch.device = field(default_factory=lambda: torch.device("cpu"))

    def head(self) -> Method | None:
        """Return the head of the default training: the user's, or else the bundled one."""
        return self.cue or (self.bundled_cue() if self.bundled_cue else None)

    @property
    def fixed_foreground(self) -> tuple[int, ...]:
        """The segments that ``segmenter`` defines as its foreground; empty if they are selected per chunk."""
        return self.segmenter.foreground if isinstance(self.segmenter, Method) else ()


@dataclass(frozen=True, kw_only=True)
class Observer:
    """Callbacks that follow the work on a chunk."""

    on_batch: OnBatch = lambda batch, segmentation: None
    on_frames: Callable[[int], None] = lambda count: None
    """Receives the number of frames that have passed the first network."""
    on_progress: OnProgress = lambda fraction: None
    """Receives the finished fraction of the work that follows."""

    def between(self, start: float, stop: float) -> OnProgress:
        """Return the ``on_progress`` of a step that takes the work from the fraction ``start`` to ``stop``."""
        return lambda fraction: self.on_progress(start + (stop - start) * fraction)


@dataclass(frozen=True, kw_only=True, eq=False)
class Chunk:
    """A shot, or about a minute of one, with the measurements that all cues share."""

    images: Sequence[Image]
    """The frames, at most ``PredictorConfig.max_side_px`` wide."""
    frame_rate: float
    camera: CameraMotion
    flow: ChunkFlow
    key: str = ""
    """With ``Networks.cache``, a hash of the frames and of how they are measured."""

    def __len__(self) -> int:
        return len(self.images)

    @property
    def is_burst(self) -> bool:
        """Whether the chunk is as short as a camera trap's burst."""
        return len(self) <= MAX_BURST_FRAMES

    @property
    def is_stills(self) -> bool:
        """Whether each frame must be segmented on its own. In a burst that costs little, so it is always done."""
        return self.is_burst or self.flow.fails


@dataclass(frozen=True, kw_only=True, eq=False)
class ChunkMasks:
    """A foreground mask for every frame of a chunk, with the camera that they are tracked by."""

    camera: CameraMotion
    """The chunk's, with its images at the resolution of ``masks``."""
    masks: ProbabilitySpool
    sharp_frames: frozenset[int] = frozenset()
    """The frames whose masks come from the plate. The others show a close-up or a moving camera, and need refining."""
    cells: ProbabilitySpool | None = None
    """The centres and boxes of all frames, as ``packed_cells``. They count only in ``sharp_frames``."""
    skipped: frozenset[int] = frozenset()
    """The frames that the networks have not analysed. Each repeats the previous one until the objects are tracked."""

    @property
    def analysed(self) -> list[int]:
        """The other frames, in order."""
        return [frame for frame in range(len(self.masks)) if frame not in self.skipped]

    def corrected(self, correct: Callable[[int, Float[Tensor, "h w"]], Float[Tensor, "h w"]]) -> ChunkMasks:
        """Return a copy in which a function of the frame and its mask has replaced each analysed mask."""
        masks = ProbabilitySpool()
        for frame in range(len(self.masks)):
            if frame in self.skipped:
                masks.repeat()
            else:
                masks.extend([correct(frame, self.masks.group(frame))])
        return replace(self, masks=masks)

    @classmethod
    def of(cls, camera: CameraMotion, masks: Iterable[Float[Tensor, "h w"]]) -> ChunkMasks:
        """Return masks of any size at the size of the camera's images, and register the camera."""
        return cls(camera=camera, masks=ProbabilitySpool(resize_mask(mask, camera.size) for mask in masks)).registered()

    def cells_at(self, frame: int) -> Float[np.ndarray, "6 h w"] | None:
        """Return the centres and boxes of a frame, if a ``DetectorNetwork`` has drawn its mask."""
        return unpacked_cells(self.cells[frame]) if self.cells and frame in self.sharp_frames else None

    def registered(self) -> ChunkMasks:
        """Return a copy whose camera has its steps, which are estimated outside the masks."""
        return replace(self, camera=self.camera.registered(lambda frame: self.masks.group(frame).numpy() > 0.5))


def frames_in(seconds: float, frame_rate: float) -> int:
    """Return the number of frames in a duration; at least 1."""
    return max(1, round(seconds * frame_rate))


@dataclass(frozen=True, kw_only=True, eq=False)
class ChunkResult:
    """The masks and tracks of a chunk. It can be pickled, so chunks can be segmented in parallel."""

    segments: ProbabilitySpool
    """Probabilities [k, h, w] per frame."""
    grouping: Grouping = field(default_factory=lambda: Grouping(segments=(1,), rule="method", score=1.0))
    """Which of the k segments are the foreground."""
    evidence: ClipEvidence = field(default_factory=lambda: ClipEvidence(2))
    """The statistics from which ``grouping`` was selected; empty if the network defines its foreground."""
    tracks: ChunkTracks
    kinds: Mapping[int, Kind] = field(default_factory=dict)
    """By the ids of ``tracks``."""
    sharp_frames: Container[int] = ()
    """The frames whose masks already follow the image's edges, so that the refinement skips them."""
    has_static_camera: bool = False
    """Whether the masks come from a comparison with a background plate."""
    is_stills: bool = False
    """Whether the frames are a burst or a time lapse, in which an object may appear only once."""
    warning: str | None = None
    """Tells the user why the result may be wrong, and what to try."""
    flagged_frames: Mapping[str, int] = field(default_factory=dict)
    """Further warnings, each with the number of frames that it concerns. A clip gets those that concern much of it."""
    references: Sequence[Reference] = ()
    """What the next chunk of the shot needs to recognise these objects if they never move in it."""
    needs_memory: NeedsMemory = needs_no_memory
    """Tells whether a chunk that was segmented on its own must be segmented again with those of the previous one."""


SegmentChunk = Callable[[Iterable[Image], float, Networks, Observer], ChunkResult]
"""A function like ``Pipeline.segment``."""


@dataclass(frozen=True, kw_only=True)
class Pipeline(ABC):
    """An algorithm from the frames of a chunk to masks and tracks. Its fields are its settings; it holds no state."""

    uses_flow: ClassVar[bool] = True
    uses_objectness: ClassVar[bool] = False
    reports_progress: ClassVar[bool] = True
    """Whether noticeable work follows the first network."""
    is_causal: ClassVar[bool] = False
    """Whether a chunk continues from the previous one of its shot, so that chunks must be segmented in order."""

    flow: FlowConfig = field(default_factory=FlowConfig)
    """The optical flow that all cues share."""
    refinement: Refinement | None = None
    """Aligns masks with the edges of their frame at its full resolution. With None, they are only upsampled."""

    @property
    def max_side_px(self) -> int | None:
        """The longer side to which frames are downscaled before ``segment`` gets them; None for the full resolution."""
        return None

    def shrink(self, image: Image) -> Image:
        """Return a frame, possibly smaller, that gives the same masks. Callers may apply it while they decode."""
        return image

    def start_shot(self) -> SegmentChunk:
        """Return the function that segments the chunks of one shot in order. It may keep state between them."""
        return self.segment

    @abstractmethod
    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment at least one RGB frame, uint8 [H, W, 3]. The frames can be read only once."""
