"""The interface between stages: the ``Stage`` base class, and the ``Chunk`` that stages read and update."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn

from model.foreground import ClipEvidence, Grouping, SegmentRoles
from model.masks import Image
from model.methods import Things
from model.methods.base import Method, Segmenter
from model.optical_flow import OpticalFlowEstimator
from model.sam2 import Sam2
from model.types import Segmentation
from model.video._flow import ChunkFlow, FlowConfig
from model.video._flow import FrameBatch as FrameBatch
from model.video._identities import ChunkTracks
from model.video._masks import Cue as Cue
from model.video._spacing import FrameSpacing
from model.video._spool import ProbabilitySpool

OnBatch = Callable[[FrameBatch, Segmentation], None]
"""Receives the frames that the first stage segmented, with its network's output."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Networks:
    """The trained parts of a predictor. Stages take the ones that they need."""

    segmenter: Segmenter
    """The network of the first stage: the motion network, or a trained GWM, AMD or IMAS."""
    flow_estimator: OpticalFlowEstimator | None = None
    """With None there is no optical flow, and the foreground segments are selected by appearance."""
    objectness: Callable[[], Things] | None = None
    """Returns DINOv2 with its objectness head. It is a function so that the weights can load in the background."""
    instance_embedding: nn.Module | None = None
    """An ``InstanceEmbedding``. With None, objects are separated by position and motion alone."""
    change: nn.Module | None = None
    """A ``ChangeNetwork`` on ``device``. With None, there is no background subtraction."""
    refiner: nn.Module | None = None
    """A ``MaskRefiner`` on ``device``. With None, a dense CRF refines the masks instead."""
    sam2: Sam2 | None = None
    """On ``device``; only a preset with ``Sam2Tracking`` needs it."""
    roles: SegmentRoles | None = None
    """Which segments of ``segmenter`` were usually the foreground during training, if that is known."""
    device: torch.device = field(default_factory=lambda: torch.device("cpu"))

    @property
    def fixed_foreground(self) -> tuple[int, ...]:
        """The segments that ``segmenter`` defines as its foreground; empty if they are selected per chunk."""
        return self.segmenter.foreground if isinstance(self.segmenter, Method) else ()


@dataclass(frozen=True, kw_only=True, eq=False)
class Keyframes:
    """The frames on which DINOv2 ran, each cropped to a region of interest (ROI)."""

    indices: list[int]
    jpegs: list[Image]
    rois: Float[Tensor, "n 4"]
    """Left, top, right and bottom, as fractions of the frame."""
    features: Float[Tensor, "n c rows columns"]
    cues: dict[str, Cue]
    """Masks [n, h, w] of the whole keyframes, by source. ``Propagation`` extends their mean to all frames."""


def decode_jpeg(jpeg: Image) -> Image:
    """Return the image of a keyframe."""
    return np.asarray(cv2.imdecode(jpeg, cv2.IMREAD_COLOR), np.uint8)


@dataclass(kw_only=True, eq=False)
class Chunk:
    """The state of one chunk, which is a shot or about a minute of one, while it passes through the stages.

    Most stages need only ``foreground()`` and ``set_foreground()``, or add an entry to ``cues``.
    """

    networks: Networks
    flow_config: FlowConfig
    flow: ChunkFlow
    stride: int = 1
    """Optical flow was computed for every n-th frame."""
    spacing: FrameSpacing = field(default_factory=FrameSpacing)
    """Whether the frames so far are stills, between which masks must not be propagated."""
    kept: defaultdict[str, dict[int, Image]] = field(default_factory=lambda: defaultdict(dict))
    """Frames that stages keep in ``observe``, by a name of their choice and by frame index."""
    segments: ProbabilitySpool = field(default_factory=ProbabilitySpool)
    """The current result: probabilities [k, h, w] per frame."""
    grouping: Grouping = field(default_factory=lambda: Grouping(segments=(1,), rule="method", score=1.0))
    """Which of the k segments are the foreground."""
    evidence: ClipEvidence
    """The statistics from which ``grouping`` is selected; empty if the network defines its foreground."""
    weak_motion: Float[Tensor, "t h w"] | None = None
    """Motion masks that may be mere noise. They stay out of the foreground unless a later stage confirms them."""
    keyframes: Keyframes | None = None
    cues: dict[str, Cue] = field(default_factory=dict)
    """Masks [t, h, w] of all frames, by source, which ``Fusion`` combines into the foreground."""
    static_frames: list[Image] | None = None
    """All frames at the resolution of the foreground, if a stage segmented them one by one: ``BackgroundSubtraction``
    with a static camera, or ``StudentSegmentation``."""
    is_refined: bool = False
    """Set by a stage whose masks follow the image's edges, so that the refinement is skipped."""
    warning: str | None = None
    """Tells the user why the result may be wrong, and what to try."""
    tracks: ChunkTracks | None = None
    on_batch: OnBatch | None = None
    on_progress: Callable[[float], None] = lambda fraction: None
    """A slow stage reports the fraction of its own work that is done."""

    @property
    def num_frames(self) -> int:
        """Number of frames read so far."""
        return len(self.flow)

    def foreground(self, frame: int) -> Float[Tensor, "h w"]:
        """Return the foreground probability of one frame."""
        return self.segments.group(frame, self.grouping.segments)

    def foregrounds(self) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the foreground probability of every frame."""
        segments, foreground = self.segments, self.grouping.segments
        return (segments.group(frame, foreground) for frame in range(len(segments)))

    def set_foreground(self, masks: Iterable[Float[Tensor, "h w"]]) -> None:
        """Replace the result with one soft mask per frame. ``masks`` may lazily read the current foreground."""
        self.segments = ProbabilitySpool(masks)
        self.grouping = Grouping(segments=(1,), rule=self.grouping.rule, score=self.grouping.score)


@dataclass(frozen=True, kw_only=True, eq=False)
class ChunkResult:
    """What remains of a ``Chunk`` after the last stage. It can be pickled, so chunks can be segmented in parallel."""

    segments: ProbabilitySpool
    grouping: Grouping
    evidence: ClipEvidence
    tracks: ChunkTracks | None = None
    is_refined: bool = False
    """Whether the masks already follow the image's edges, so that the refinement is skipped."""
    is_stills: bool = False
    """Whether the frames are a burst or a time lapse, in which an object may appear only once."""
    warning: str | None = None


@dataclass(frozen=True, kw_only=True)
class Stage(ABC):
    """One step of the algorithm. A stage is a frozen dataclass whose fields are its thresholds; it holds no state."""

    relative_cost: ClassVar[float] = 0.0
    """The weight of ``run`` in the progress bar; 0 for a stage that takes no noticeable time."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:  # noqa: B027 - most stages need no frames
        """Look at the next frames. They are not available later, so keep what ``run`` needs in ``chunk.kept``."""

    @abstractmethod
    def run(self, chunk: Chunk) -> None:
        """Update the chunk. Called once, after all frames were observed and all earlier stages have run."""
