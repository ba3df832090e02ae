"""The interface of a segmentation method, which is all that training, evaluation and inference depend on.

A new method is one file beside this one with a ``MethodConfig`` and a ``Method``, one line in ``__init__.py`` and one
preset. Letters in shapes: b batch, k segments, h w the network's resolution, H W the footage's, Hf Wf optical flow's.

=================  ===============================================================================================
``prepare``        in the loader's threads on the CPU: one frame pair -> one sample
``training_loss``  on the training device, inside the distributed wrapper: stacked samples -> loss
``after_step``     on the training device, after every update of the weights
``segment``        wherever the model is used, without gradient: images -> soft segments
=================  ===============================================================================================
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Literal, Protocol, runtime_checkable

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.dino_segmenter import FrozenTokens
from model.types import FramePair, LossTerms, PairPart, Segmentation

_NUM_VIEWS = 1024  # so that a camera with 0.5 % of the samples is nearly always among them
_MIN_SIMILARITY = 0.5  # other places of one field mostly have 0.6 to 0.85, and other fields less than 0.45


class TrainingViews(nn.Module):
    """The mean token of the backbone's deepest block, for each of the latest training samples.

    They keep a model from being applied to another field.
    """

    optional_state: ClassVar[tuple[str, ...]] = ("descriptors",)

    descriptors: Float[Tensor, "n c"]
    """Unit vectors; unused rows are zero."""

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.register_buffer("descriptors", torch.zeros(_NUM_VIEWS, channels, dtype=torch.half))

    @property
    def is_empty(self) -> bool:
        """Whether no view was added, as in a model that was stored without them."""
        return not self.descriptors.any()

    @torch.no_grad()
    def add(self, tokens: Float[Tensor, "b rows columns _c"]) -> None:
        """Replace the oldest views. The last channels of ``tokens`` are those of the deepest block."""
        self.descriptors.copy_(torch.cat([self._describe(tokens), self.descriptors.float()])[:_NUM_VIEWS])

    def resemble(self, tokens: Float[Tensor, "b rows columns _c"], min_similarity: float = _MIN_SIMILARITY) -> bool:
        """Return whether any of some images is similar to a view, by the cosine of their mean tokens."""
        return bool((self._describe(tokens) @ self.descriptors.float().T).max() > min_similarity)

    def _describe(self, tokens: Float[Tensor, "b rows columns _c"]) -> Float[Tensor, "b c"]:
        return F.normalize(tokens[..., -self.descriptors.shape[1] :].float().mean((1, 2)), dim=1)


PredictorKind = Literal["segments", "coarse-segments", "motion", "objectness", "cue", "student", "objects"]
"""How a model segments videos: alone, alone with the mask refiner, as the motion network or the objectness head of the
default pipeline, as a further cue of that pipeline, against a running background plate, or as a detector of objects."""


@dataclass(frozen=True, kw_only=True)
class MethodConfig:
    """Base of a method's settings. Subclasses add fields with defaults and set a unique ``name``."""

    __pydantic_config__: ClassVar[dict[str, str]] = {"extra": "forbid"}  # else a misspelt key is silently dropped

    name: str
    num_segments: int

    @property
    def predictor(self) -> PredictorKind:
        """Names the preset of the video predictor that runs the model."""
        tokens = self.frozen_tokens
        return "coarse-segments" if tokens and tokens.config.decoder != "convolutional" else "segments"

    @property
    def frozen_tokens(self) -> FrozenTokens | None:
        """The output of a frozen backbone that the network decodes, which training may cache."""
        return None

    @property
    def is_causal(self) -> bool:
        """Whether the network segments a frame against the frames before it, so that it can run on live input."""
        return False

    @property
    def evaluates_at_full_size(self) -> bool:
        """Whether still images are evaluated at their own resolution instead of the training resolution."""
        return False

    @property
    def max_training_frames(self) -> int | None:
        """Limit on distinct training frames, for methods whose samples are expensive to prepare; None for no limit."""
        return None

    def pinned(self, hash_of: Callable[[str], str]) -> MethodConfig:
        """Return these settings with the SHA-256 of every external weight file that the trained model needs.

        ``hash_of`` fetches the file that a reference names and returns its hash.
        """
        return self


@runtime_checkable
class Segmenter(Protocol):
    """Anything that splits images into segments: a method, or an untrained baseline."""

    num_segments: int

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Split RGB images in 0..255, of any size, into K soft segments at the network's own resolution.

        flow: optical flow from each image to its neighbour in the clip, in pixels of the flow's grid; None for still
        images and where no flow was computed.
        """
        ...


@runtime_checkable
class AnySizeSegmenter(Protocol):
    """A segmenter that accepts any input resolution."""

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``Segmenter.segment``, with the input resized to ``size`` (rows, columns)."""
        ...


@runtime_checkable
class FrameReconstructor(Protocol):
    """A method that reconstructs a frame from the next one."""

    def reconstruction_errors(
        self, images: Num[Tensor, "b 3 H W"], later_images: Num[Tensor, "b 3 H W"]
    ) -> Float[Tensor, "b h w"]:
        """Return the reconstruction error of each pixel of ``images``, at the method's own resolution."""
        ...


@runtime_checkable
class FlowExplainer(Protocol):
    """A method whose segments explain the motion between two frames."""

    def explained_flow(
        self,
        images: Num[Tensor, "b 3 H W"],
        later_images: Num[Tensor, "b 3 H W"],
        flow: Float[Tensor, "b 2 Hf Wf"],
    ) -> dict[str, Float[Tensor, "b 2 _ _"]]:
        """Return the flow that the segments reconstruct, and its components, by name.

        ``flow`` leads from ``images`` to ``later_images``. Every flow field is in pixels of its own grid.
        """
        ...


FetchBackbone = Callable[[str, str | None, Sequence[str]], Mapping[str, Tensor]]
"""Returns the weights of a published backbone under timm's names, or raises WeightsError.

Arguments: a reference (name, path or URI), the file's SHA-256 if known, and the accepted architectures (empty: any).
"""


class Method(nn.Module, ABC):
    """A segmentation method that learns without labels."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "flow")
    """Parts of a frame pair that ``prepare`` needs; the others are not read from the dataset, and are empty."""

    foreground: tuple[int, ...] = ()
    """Segments that are always the foreground; empty if the foreground is chosen per clip."""

    has_own_loss: ClassVar[bool] = True
    """Whether the method has a loss of its own; otherwise it trains on pseudo-labels only."""

    has_stable_roles: bool = False
    """Whether each segment holds the same kind of content in all footage, as on frozen semantic features."""

    anchor_weight: ClassVar[float] = 0.0
    """Weight of a mask loss on the model's initial foreground in test-time adaptation; needs stable roles."""

    def __init__(self, config: MethodConfig) -> None:
        super().__init__()
        self.num_segments = config.num_segments
        self.frozen_tokens = config.frozen_tokens
        # Of a model that applies only to footage like its training footage. Stored weights have this name.
        self._views: TrainingViews | None = None

    @abstractmethod
    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Turn one frame pair into a training sample, without touching a parameter.

        The result depends on the pair alone, so it may be cached. Every value has the same shape in all samples.
        """

    @abstractmethod
    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the loss of a batch of samples, each value stacked along a new first dimension.

        ``progress`` is the fraction of steps done, for methods that train in phases; 1 selects the last phase.
        """

    @abstractmethod
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Split images into segments (see ``Segmenter``)."""

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return ``training_loss``: a distributed wrapper only sees ``forward``."""
        return self.training_loss(batch, progress)

    def load_pretrained(self, fetch: FetchBackbone) -> None:
        """Initialise parts of the network from published weights; called if training has no initial model."""

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Load a frozen backbone that is not stored with the model; called whenever a model is loaded."""

    def after_step(self) -> None:
        """Hook after each optimiser step, for example to update an EMA teacher.

        Whatever it changes must be in the state dict, so that interrupted training resumes identically.
        """

    def rate_factors(self, backbone: float) -> Mapping[str, float]:
        """Return factors of the learning rate for parameters whose names begin with a key; 1 for all others.

        backbone: the factor that the experiment sets for pretrained parts.
        """
        return {}
