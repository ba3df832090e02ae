"""Input and output types of ``model/``. Shapes are checked on construction.

Letters used in every shape of this package: b batch, t frames of a clip, k segments, c channels, h and w rows and
columns of the network's resolution, H and W rows and columns of the optical flow or of the footage.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from model.errors import InputError

PairPart = Literal["image", "later_image", "flow", "flow_back", "mask", "pseudo_label", "tokens", "change"]

CLEAR_CHANGE = 2.5
"""A pixel that differs from its plate by more than this multiple of the local noise moves."""
QUIET_CHANGE = 1.0
"""One that differs by less does not."""


def _empty(*shape: int, dtype: torch.dtype = torch.float32) -> Callable[[], Tensor]:
    return lambda: torch.empty(shape, dtype=dtype)


@dataclass(frozen=True, kw_only=True, eq=False)
class FramePair:
    """Two frames of a clip and the optical flow between them: one sample before preparation.

    gap: Frame offset from the first frame to the second; may be negative.
    image, later_image: the first and the second frame, RGB, 0..255.
    flow: from the first to the second, in pixels of the flow's own grid; channel 0 along columns, 1 along rows.
    flow_back: the same from the second to the first.
    mask: Independently moving pixels of the first frame. Only rendered scenes have it; datasets store no masks.
    pseudo_label: a teacher's mask of the first frame, in 0..255.
    tokens: the cached output of a frozen backbone for the first frame, [rows, columns, c].
    change: how much the first frame differs from its plate, in multiples of the local noise.

    Parts that the method does not read (``Method.reads``) are empty tensors.
    """

    gap: int
    image: UInt8[Tensor, "3 _ _"] = field(default_factory=_empty(3, 0, 0, dtype=torch.uint8))
    later_image: UInt8[Tensor, "3 _ _"] = field(default_factory=_empty(3, 0, 0, dtype=torch.uint8))
    flow: Float[Tensor, "2 _ _"] = field(default_factory=_empty(2, 0, 0))
    flow_back: Float[Tensor, "2 _ _"] = field(default_factory=_empty(2, 0, 0))
    mask: Bool[Tensor, "_ _"] = field(default_factory=_empty(0, 0, dtype=torch.bool))
    pseudo_label: UInt8[Tensor, "_ _"] = field(default_factory=_empty(0, 0, dtype=torch.uint8))
    tokens: Float[Tensor, "_ _ _"] = field(default_factory=_empty(0, 0, 0))
    change: Float[Tensor, "_ _"] = field(default_factory=_empty(0, 0))

    def __post_init__(self) -> None:
        for name, image in (("image", self.image), ("later_image", self.later_image)):
            if image.ndim != 3 or image.shape[0] != 3:
                raise InputError(f"FramePair({name}={tuple(image.shape)}): expected [3, H, W] RGB")
        if self.flow.ndim != 3 or self.flow.shape[0] != 2:
            raise InputError(f"FramePair(flow={tuple(self.flow.shape)}): expected [2, H, W] in pixels")
        if self.gap == 0:
            raise InputError("FramePair(gap=0): a frame has no motion to itself; use a gap such as 1 or -1")


@dataclass(frozen=True, kw_only=True, eq=False)
class Segmentation:
    """Soft segments of a batch of images, and optionally the features by which they can be merged.

    probabilities: one distribution over segments per pixel; they sum to one over k.
    features: any feature map on the same images (decoder features, DINO keys); None when the network has none.
    """

    probabilities: Float[Tensor, "b k h w"]
    features: Float[Tensor, "b c hf wf"] | None = None

    def __post_init__(self) -> None:
        if self.probabilities.ndim != 4 or self.probabilities.shape[1] < 2:
            raise InputError(
                f"Segmentation(probabilities={tuple(self.probabilities.shape)}): expected [b, k >= 2, h, w]"
            )

    @property
    def num_segments(self) -> int:
        """K, the number of segments before merging."""
        return self.probabilities.shape[1]


@dataclass(frozen=True, kw_only=True, eq=False)
class LossTerms:
    """A training loss, the parts it was summed from, and what it was computed on.

    total: what ``backward`` is called on, averaged over the batch.
    parts: detached scalars by name, for the curves.
    images: the network's input before colour jitter, RGB in 0..255. masks: its soft segments, with gradient. Both are
        None if the method does not support refinement (``model/refinement.py``).
    windows: the crop of each image as a matrix for ``torch.nn.functional.affine_grid``; None for whole frames.
    tokens: the cached output of a frozen backbone for ``images``, if the network has one.
    """

    total: Float[Tensor, ""]
    parts: dict[str, Float[Tensor, ""]] = field(default_factory=dict)
    images: Float[Tensor, "n 3 H W"] | None = None
    masks: Float[Tensor, "n k h w"] | None = None
    windows: Float[Tensor, "n 2 3"] | None = None
    tokens: Float[Tensor, "n rows columns c"] | None = None
