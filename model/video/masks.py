"""Operations on images and soft masks that several cues share."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.shapes import Image

_HISTOGRAM_BINS = 256
_EPSILON = 1e-6


class Cue(NamedTuple):
    """One source of evidence: foreground probabilities [t, h, w] and their weight, a number or one per frame [t]."""

    masks: Tensor
    weight: Tensor | float = 1.0

    def at(self, frames: list[int]) -> Cue:
        """Return the cue of some frames, with one weight each."""
        return Cue(self.masks[frames], torch.as_tensor(self.weight).expand(len(self.masks))[frames])


def logit_mean(cues: Iterable[Cue], max_probability: float = 0.98) -> Float[Tensor, "t h w"]:
    """Return the weighted mean of cues in logit space, where a confident cue outvotes an uncertain one.

    Probabilities are first clamped to ``max_probability`` and its complement, so that no cue has a veto.
    """
    total = torch.zeros(())
    weights = torch.zeros(())
    for masks, weight in cues:
        each = torch.as_tensor(weight).view(-1, 1, 1)
        total = masks.clamp(1 - max_probability, max_probability).logit_().mul_(each).add_(total)
        weights = weights + each
    return total.div_(weights).sigmoid_()


def mask_area(masks: Iterable[Float[Tensor, "h w"]], threshold: float = 0.5) -> Float[Tensor, " t"]:
    """Return the fraction of each soft mask that exceeds ``threshold``."""
    return torch.stack([(mask > threshold).float().mean() for mask in masks])


def motion_reliability(area: Float[Tensor, " t"], paused_fraction: float = 0.25) -> Float[Tensor, " t"]:
    """Return a weight in (0, 1] for each frame's motion mask, given the masks' areas.

    The mask of an object that pauses is nearly empty and says nothing about where the object is. So the weight falls
    below 1 where the area is less than ``paused_fraction`` of the mean area in the clip's best quarter.
    """
    best = area.topk(math.ceil(len(area) / 4)).values.mean()
    return (area / (paused_fraction * best).clamp_min(_EPSILON)).clamp(_EPSILON, 1)


def otsu_threshold(soft: Float[Tensor, "*n"]) -> float:
    """Return the threshold in 0..1 that maximises the between-class variance (Otsu, 1979)."""
    counts = torch.histc(soft.float(), _HISTOGRAM_BINS, 0, 1).double()
    levels = (torch.arange(_HISTOGRAM_BINS, dtype=torch.float64, device=soft.device) + 0.5) / _HISTOGRAM_BINS
    below = counts.cumsum(0) / counts.sum()
    mean_below = (counts * levels).cumsum(0) / counts.sum()
    between = (mean_below[-1] * below - mean_below).square() / (below * (1 - below)).clamp_min(1e-12)
    return float(levels[between[:-1].argmax()] + 0.5 / _HISTOGRAM_BINS)


def recentre(soft: Float[Tensor, "*n"], threshold: float) -> Float[Tensor, "*n"]:
    """Rescale probabilities piecewise linearly so that ``threshold`` maps to 0.5, while 0 and 1 stay."""
    below = 0.5 * soft / threshold
    above = 0.5 + 0.5 * (soft - threshold) / (1 - threshold)
    return torch.where(soft < threshold, below, above)


def as_tensor(image: Image) -> Tensor:
    """Return an image as uint8 [3, H, W]. Decoded frames may be read-only, which torch warns about: they are copied."""
    return torch.from_numpy(np.require(image, requirements=["C", "W"])).permute(2, 0, 1)
