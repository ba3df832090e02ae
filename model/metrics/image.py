"""Saliency metrics of a soft mask: accuracy, J, F_beta, max F_beta and mean absolute error (MAE).

They follow GWM's released image evaluation: thresholds are strict, every measure is a mean over images, and max F_beta
uses one threshold for the whole dataset. MAE is computed on the soft mask, as is usual in salient object detection;
GWM does not report it.
"""

from __future__ import annotations

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.errors import InputError
from model.metrics.video import region_similarity

BETA_SQUARED = 0.3
"""Weight of precision against recall in F_beta (Achanta et al., CVPR 2009, and all benchmarks of salient objects)."""

HARD_THRESHOLD = 0.5
NUM_LEVELS = 255
"""Thresholds of max F_beta are k / 255 for k = 1 to 254 (released code)."""


def score_image(soft: Float[Tensor, "H W"], annotation: Bool[Tensor, "H W"]) -> dict[str, float]:
    """Return accuracy, J, F_beta and MAE, 0..1, of the probability of foreground at each pixel.

    Raises InputError when the shapes differ or a probability is not finite.
    """
    if soft.shape != annotation.shape:
        raise InputError(
            f"got a mask of {tuple(soft.shape)} and an annotation of {tuple(annotation.shape)}: expected equal shapes; "
            "resize the mask to the annotation"
        )
    if not bool(torch.isfinite(soft).all()):
        raise InputError("the mask holds values that are not finite: expected probabilities from 0 to 1")
    hard = soft > HARD_THRESHOLD
    return {
        "accuracy": float((hard == annotation).double().mean()),
        "J": float(region_similarity(hard, annotation)),
        "F_beta": float(f_beta_above(soft, annotation, soft.new_tensor([HARD_THRESHOLD]))),
        "MAE": float((soft.double() - annotation.double()).abs().mean()),
    }


def thresholds(dtype: torch.dtype, device: torch.device | None = None) -> Float[Tensor, " t"]:
    """Return the 254 thresholds of max F_beta."""
    return (torch.arange(1, NUM_LEVELS, dtype=torch.float64, device=device) / NUM_LEVELS).to(dtype)


def f_beta_above(
    soft: Float[Tensor, "H W"], annotation: Bool[Tensor, "H W"], levels: Float[Tensor, " t"]
) -> Float[Tensor, " t"]:
    """Return F_beta of the pixels above each of ``levels``, which ascend, in float64.

    Precision is 1 where nothing is predicted, recall is 1 where nothing is annotated, and F_beta is 0 where both are 0.
    One pass serves all levels: each pixel is binned by the number of levels that it exceeds.
    """
    exceeded = torch.bucketize(soft.flatten(), levels)  # levels that a pixel is above
    predicted = _above(exceeded, len(levels))
    correct = _above(exceeded[annotation.flatten()], len(levels))
    annotated = annotation.sum().double()
    precision = torch.where(predicted > 0, correct / predicted.clamp_min(1), 1.0)
    recall = correct / annotated if annotated > 0 else torch.ones_like(correct)
    divisor = BETA_SQUARED * precision + recall
    score = (1 + BETA_SQUARED) * precision * recall / divisor.clamp_min(torch.finfo(torch.float64).tiny)
    return torch.where(divisor > 0, score, 0.0)


def _above(exceeded: Tensor, num_levels: int) -> Float[Tensor, " t"]:
    """Return how many pixels are above each level."""
    counts = torch.bincount(exceeded, minlength=num_levels + 1).double()
    return counts.flip(0).cumsum(0).flip(0)[1:]
