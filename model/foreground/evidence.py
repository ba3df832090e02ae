"""The statistics of a model's segments by which its foreground is identified, in one clip and in all footage.

A grouping is a set of segments that may together be the foreground. ``choose.py`` scores groupings by these sums.

AMD puts the object into the same segment in all footage: the one with the lowest entropy and the highest reconstruction
error, which is also the most central and the most compact.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import combinations

import torch
from jaxtyping import Bool, Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError

BORDER_PX = 2  # strip on each side of the image (GWM's image protocol, released notebook)
CENTRE_SIGMA = 0.25  # standard deviation as a fraction of each side; not tuned
COLOUR_LEVELS = 8  # per channel: 512 colours

MIN_AREA_FRACTION = 0.005
"""A segment that covers a smaller fraction of the pixels counts as empty. Not tuned."""

MIN_RELATIVE_SALIENCY = 0.75
"""Of the most salient segment. In ten models, the parts of objects had 0.8 or more. A segment for what surrounds
objects, such as spray or the ground beneath them, had 0.66 or less, and adding it cost up to 20 J."""

LARGEST_IS_BEST = {"reconstruction error"}


@lru_cache(maxsize=8)
def all_groupings(num_segments: int) -> tuple[tuple[int, ...], ...]:
    """Return every proper non-empty set of segments: 2^K - 2 of them."""
    if not 2 <= num_segments <= 8:
        raise InputError(f"num_segments={num_segments}: expected 2 to 8; all 2^K - 2 groupings are tried")
    return tuple(c for size in range(1, num_segments) for c in combinations(range(num_segments), size))


def membership(num_segments: int, *, device: torch.device | None = None) -> Float[Tensor, "g k"]:
    """Return the groupings as rows of zeros and ones, in the order of ``all_groupings``."""
    table = torch.zeros(len(all_groupings(num_segments)), num_segments, device=device)
    for row, segments in zip(table, all_groupings(num_segments), strict=True):
        row[list(segments)] = 1
    return table


def grouping_masks(probabilities: Float[Tensor, "t k h w"]) -> Bool[Tensor, "t g h w"]:
    """Return the hard mask of every grouping: more likely inside than outside."""
    table = membership(probabilities.shape[1], device=probabilities.device)
    return torch.einsum("gk,tkhw->tghw", table, probabilities) > 0.5


def border_strip(height: int, width: int, *, device: torch.device | None = None) -> Bool[Tensor, "h w"]:
    """Return a mask of the strip along the image's border."""
    strip = torch.ones(height, width, dtype=torch.bool, device=device)
    strip[BORDER_PX : height - BORDER_PX, BORDER_PX : width - BORDER_PX] = False
    return strip


def centre_weights(height: int, width: int, *, device: torch.device | None = None) -> Float[Tensor, "h w"]:
    """Return a Gaussian around the image's centre, 1 there, as wide as ``CENTRE_SIGMA`` of each side."""
    rows, columns = (
        torch.exp(-(((torch.arange(size, device=device) + 0.5) / size - 0.5) ** 2) / (2 * CENTRE_SIGMA**2))
        for size in (height, width)
    )
    return rows[:, None] * columns


class ClipEvidence:
    """Sums over the frames of a clip, per grouping [g] unless said otherwise.

    area, border, centre: pixels, those in the border strip, and weighted towards the centre.
    overlap: motion saliency inside; ``salient`` is its sum over the whole clip.
    colours: [k, c] colour histogram of each segment; zero until images are added.
    merged: frames whose segments were merged to this grouping and the rest; 0 for all where nothing was merged.
    """

    def __init__(self, num_segments: int) -> None:
        count = len(all_groupings(num_segments))
        self.num_segments = num_segments
        self.num_frames = 0
        self.num_pixels = 0.0
        self.num_border_pixels = 0.0
        self.centre_weight = 0.0
        self.salient = 0.0
        self.area, self.border, self.centre, self.overlap = torch.zeros(4, count, dtype=torch.float64).unbind()
        self.merged = torch.zeros(count, dtype=torch.long)
        self.colours = torch.zeros(num_segments, COLOUR_LEVELS**3, dtype=torch.float64)

    def update(
        self,
        probabilities: Float[Tensor, "t k h w"],
        saliency: Float[Tensor, "t h w"] | None,
        images: Num[Tensor, "t 3 H W"] | None = None,
    ) -> None:
        """Add frames.

        saliency: None without optical flow, as for a still image. images: RGB in 0..255, of any size.
        """
        if probabilities.shape[1] != self.num_segments:
            raise InputError(
                f"got {probabilities.shape[1]} segments, expected {self.num_segments} as in earlier frames"
            )
        masks = grouping_masks(probabilities).double()
        strip = border_strip(*masks.shape[-2:], device=masks.device)
        centre = centre_weights(*masks.shape[-2:], device=masks.device).double()
        self.num_frames += len(masks)
        self.num_pixels += masks[:, 0].numel()
        self.num_border_pixels += float(strip.sum()) * len(masks)
        self.centre_weight += float(centre.sum()) * len(masks)
        self.area = self.area + masks.sum((0, 2, 3)).cpu()
        self.border = self.border + (masks * strip).sum((0, 2, 3)).cpu()
        self.centre = self.centre + (masks * centre).sum((0, 2, 3)).cpu()
        if saliency is not None:
            self.salient += float(saliency.double().sum())
            self.overlap = self.overlap + torch.einsum("tghw,thw->g", masks, saliency.double()).cpu()
        if images is not None:
            self.colours += _colour_histogram(probabilities, images).cpu()

    def count_merged(self, second: Bool[Tensor, "t k"]) -> None:
        """Count frames whose segments were merged into two groups; ``second`` marks the second group's segments."""
        groups = torch.cat([second, ~second]).cpu()
        table = membership(self.num_segments).bool()
        self.merged = self.merged + (table[:, None] == groups).all(2).sum(1)

    @property
    def has_motion(self) -> bool:
        """Whether any frame came with saliency."""
        return self.salient > 0

    @property
    def has_colours(self) -> bool:
        """Whether any frame came with its image."""
        return bool(self.colours.any())


def _colour_histogram(probabilities: Float[Tensor, "t k h w"], images: Num[Tensor, "t 3 H W"]) -> Float[Tensor, "k c"]:
    size = (probabilities.shape[-2], probabilities.shape[-1])
    small = F.interpolate(images.float(), size, mode="area")
    levels = (small * (COLOUR_LEVELS / 256)).long().clamp(0, COLOUR_LEVELS - 1)
    bins = (levels[:, 0] * COLOUR_LEVELS + levels[:, 1]) * COLOUR_LEVELS + levels[:, 2]
    histogram = torch.zeros(probabilities.shape[1], COLOUR_LEVELS**3, dtype=torch.float64, device=bins.device)
    return histogram.index_add_(1, bins.flatten(), probabilities.double().transpose(0, 1).flatten(1))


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
