"""Identifies a model's object segment by the statistics of AMD (Liu et al., NeurIPS 2021), without labels or flow.

AMD puts the object into the same segment in all footage: the one with the lowest entropy and the highest reconstruction
error, which is also the most central and the most compact.
"""

from __future__ import annotations

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

MIN_AREA_FRACTION = 0.005
"""A segment that covers a smaller fraction of the pixels counts as empty. Not tuned."""

MIN_RELATIVE_SALIENCY = 0.75
"""Of the most salient segment. In ten models, the parts of objects had 0.8 or more. A segment for what surrounds
objects, such as spray or the ground beneath them, had 0.66 or less, and adding it cost up to 20 J."""

LARGEST_IS_BEST = {"reconstruction error"}


class SegmentStatistics:
    """Sums over frames, for each segment.

    entropy: mean of -log m over the pixels of a mask m, 0 where it is certain. off centre: distance of its centre from
    the image's. spread: mean squared distance of its pixels from its centre. The image is 1 high and 1 wide.
    """

    def __init__(self, num_segments: int) -> None:
        self.num_frames = 0
        self.share = torch.zeros(num_segments, dtype=torch.float64)
        self._sums: dict[str, tuple[Tensor, Tensor]] = {}  # of values times weights, and of weights

    def update(self, masks: Float[Tensor, "t k h w"], errors: Float[Tensor, "t he we"] | None = None) -> None:
        """Add frames; errors: how badly each pixel is reconstructed, in any unit."""
        masks = masks.double()
        height, width = masks.shape[-2:]
        mass = masks.sum((2, 3)).clamp_min(1e-9)  # (t, k)
        rows = (torch.arange(height, device=masks.device) + 0.5) / height - 0.5
        columns = (torch.arange(width, device=masks.device) + 0.5) / width - 0.5
        position = torch.stack(torch.meshgrid(rows, columns, indexing="ij")).double()
        centre = torch.einsum("tkhw,chw->tkc", masks, position) / mass[..., None]
        squares = torch.einsum("tkhw,hw->tk", masks, position.square().sum(0)) / mass
        found = {
            "entropy": -(masks * masks.clamp_min(1e-9).log()).sum((2, 3)) / mass,
            "off centre": centre.norm(dim=-1),
            "spread": squares - centre.square().sum(-1),
        }
        if errors is not None:
            resized = F.interpolate(errors[:, None].double(), (height, width), mode="area")
            found["reconstruction error"] = (masks * resized).sum((2, 3)) / mass
        weight = mass / (height * width)  # frames are weighted by the segment's area
        for name, values in found.items():
            total, weights = self._sums.get(name, (0, 0))
            self._sums[name] = total + (weight * values).sum(0).cpu(), weights + weight.sum(0).cpu()
        self.num_frames += len(masks)
        self.share += weight.sum(0).cpu()

    def means(self) -> dict[str, tuple[float, ...]]:
        """Return each statistic per segment, and under ``share`` the fraction of the pixels that it covers."""
        means = {name: tuple((total / weights).tolist()) for name, (total, weights) in self._sums.items()}
        return {"share": tuple((self.share / max(self.num_frames, 1)).tolist()), **means}


def moving_segments(statistics: dict[str, tuple[float, ...]]) -> tuple[int, ...]:
    """Return the segments that hold the objects in all footage, if the errors were motion saliency; none without it."""
    is_used = torch.tensor(statistics["share"]) >= MIN_AREA_FRACTION
    saliency = torch.tensor(statistics.get("reconstruction error", (0.0,))) * is_used
    is_moving = saliency > MIN_RELATIVE_SALIENCY * saliency.max()
    return tuple(is_moving.nonzero()[:, 0].tolist()) if (is_used & ~is_moving).any() else ()


def object_segment(statistics: dict[str, tuple[float, ...]]) -> int | None:
    """Return the segment that ranks best over all statistics together; None where all are empty."""
    share = torch.tensor(statistics["share"])
    ranks = torch.zeros_like(share)
    for name, values in statistics.items():
        if name != "share":
            ranks += torch.tensor(values).argsort(descending=name in LARGEST_IS_BEST).argsort()
    ranks[share < MIN_AREA_FRACTION] = torch.inf
    best = int(ranks.argmin())
    return best if ranks[best].isfinite() else None
