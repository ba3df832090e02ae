"""What a segmentation method is: all that training, evaluation and segmentation know of one.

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
from typing import ClassVar, Protocol, runtime_checkable

from jaxtyping import Float, Num
from torch import Tensor, nn

from model.types import FramePair, LossTerms, PairPart, Segmentation


@dataclass(frozen=True, kw_only=True)
class MethodConfig:
    """Settings of a method. Every method adds its own, each with a default, and gives ``name`` a value of its own."""

    __pydantic_config__: ClassVar[dict[str, str]] = {"extra": "forbid"}  # else a misspelt key is silently dropped

    name: str
    num_segments: int

    @property
    def knows_things(self) -> bool:
        """Whether the method finds what could move, so that videos need a look at what does as well."""
        return False

    @property
    def sees_flow(self) -> bool:
        """Whether the network segments optical flow instead of images, into the scene and what moves in it."""
        return False

    @property
    def sees_full_size(self) -> bool:
        """Whether still images are scored best when the network sees them at their own size, not the training's."""
        return False

    @property
    def most_frames(self) -> int | None:
        """How many different frames a training takes its samples from, where each costs much to prepare; None: all."""
        return None

    def pinned(self, hash_of: Callable[[str], str]) -> MethodConfig:
        """Return these settings with the SHA-256 of each file of weights that the finished model needs beside its own.

        hash_of: fetches what a reference names.
        """
        return self


@runtime_checkable
class Segmenter(Protocol):
    """Whatever splits images into segments: a method, or a baseline that is never trained."""

    num_segments: int

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Split RGB images in 0..255, of any size, into K soft segments at the network's own resolution.

        flow: optical flow from each image to its neighbour in the clip, in pixels of the flow's grid; None for still
        images and where no flow was computed.
        """
        ...


@runtime_checkable
class AnySizeSegmenter(Protocol):
    """A segmenter whose network can see images at any size."""

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Split images like ``Segmenter.segment``, the network seeing them at ``size`` (rows, columns)."""
        ...


@runtime_checkable
class FrameReconstructor(Protocol):
    """A method that makes a frame of the next one."""

    def reconstruction_errors(
        self, images: Num[Tensor, "b 3 H W"], later_images: Num[Tensor, "b 3 H W"]
    ) -> Float[Tensor, "b h w"]:
        """Return how unlike its reconstruction each pixel of ``images`` is, at the method's own resolution."""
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
        """Return the optical flow that the segments make and what it is made of, each by its name.

        flow: from ``images`` to ``later_images``; like all that is returned in pixels of its own grid.
        """
        ...


FetchBackbone = Callable[[str, str | None, Sequence[str]], Mapping[str, Tensor]]
"""Returns the weights of a published backbone under timm's names, or raises WeightsError.

Arguments: a reference (name, path or URI), the file's SHA-256 if it is known, and the networks that would fit; any, if
there are none.
"""


class Method(nn.Module, ABC):
    """A segmentation method that learns without labels."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "flow")
    """Parts of a frame pair that ``prepare`` needs; the others are not read from the dataset, and are empty."""

    foreground: ClassVar[tuple[int, ...]] = ()
    """Segments that are the foreground by the method's own definition; empty where they are chosen for each clip."""

    learns_alone: ClassVar[bool] = True
    """Whether the method has a loss of its own; others learn only masks that they are given."""

    def __init__(self, config: MethodConfig) -> None:
        super().__init__()
        self.num_segments = config.num_segments

    @abstractmethod
    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Turn one frame pair into a training sample, without touching a parameter.

        The result depends on the pair alone, so it may be cached. Every value has the same shape in all samples.
        """

    @abstractmethod
    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the loss of a batch of samples, each value stacked along a new first dimension.

        progress: share of the training's steps that are done, for methods that train in phases; 1 is the last phase.
        """

    @abstractmethod
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Split images into segments (see ``Segmenter``)."""

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return ``training_loss``: a distributed wrapper only sees ``forward``."""
        return self.training_loss(batch, progress)

    def load_pretrained(self, fetch: FetchBackbone) -> None:
        """Load published weights into parts of the new network, where a training begins without an initial model."""

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Get what the method looks through but neither trains nor stores; called for every model that is used."""

    def after_step(self) -> None:
        """Act after an update of the weights, for example move a teacher towards them.

        What it changes must be in the module's state, so that a training that was interrupted continues alike.
        """

    def rate_factors(self, backbone: float) -> Mapping[str, float]:
        """Return factors of the learning rate for parameters whose names begin with a key; 1 for all others.

        backbone: the factor that the experiment sets for pretrained parts.
        """
        return {}
