"""Fully connected CRF: post-processing by which nearby pixels of similar colour tend to get the same label.

Krähenbühl and Koltun, "Efficient Inference in Fully Connected CRFs with Gaussian Edge Potentials", NeurIPS 2011, as the
public pydensecrf computes it: Potts compatibility, symmetric normalisation of the kernels, mean field with the filters
of the permutohedral lattice (Adams et al. 2010). With f the features of a pixel and Q its label probabilities::

    k(i, j) = n_i exp(-|f_i - f_j|^2 / 2) n_j        n_i such that rows of the kernel sum to about one
    Q_i(l) ~ exp(-unary_i(l) + sum over terms of weight * sum_j k(i, j) Q_j(l))
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.dense_crf.lattice import Floats, Lattice
from model.errors import InputError

_SUM_TOLERANCE = 1e-3  # for probabilities that were stored in 16 bits or resized bilinearly


@dataclass(frozen=True, kw_only=True)
class CrfConfig:
    """Parameters of the CRF's energy.

    Attributes:
        position_px: Spatial standard deviation of the bilateral (appearance) kernel.
        colour: Its colour standard deviation, in levels of 0..255.
        smoothness_px: Standard deviation of the smoothness kernel, which ``smoothness_weight=0`` disables.
        num_iterations: Number of mean-field iterations.
        mask_gain: Factor on masks before they are quantised to 8 bits and divided by their maximum; None skips this.
        least_probability: Floor of the probabilities, which keeps the unary energy -log p finite.
    """

    position_px: float
    colour: float
    bilateral_weight: float
    smoothness_px: float = 1.0
    smoothness_weight: float = 0.0
    num_iterations: int
    mask_gain: float | None = None
    least_probability: float = 1e-6  # RCF's final CRF clips to [1e-6, 1 - 1e-6]; GWM's cell takes log softmax

    def __post_init__(self) -> None:
        widths = (self.position_px, self.colour, self.smoothness_px, 1.0 if self.mask_gain is None else self.mask_gain)
        weights = (self.bilateral_weight, self.smoothness_weight)
        if not all(math.isfinite(value) and value > 0 for value in widths):
            raise InputError(f"{self}: expected standard deviations and mask_gain above 0")
        if not all(math.isfinite(value) and value >= 0 for value in weights) or not any(weights):
            raise InputError(f"{self}: expected weights of at least 0, not both 0")
        if self.num_iterations < 1 or not 0 < self.least_probability < 0.5:
            raise InputError(f"{self}: expected at least 1 iteration and a least_probability in (0, 0.5)")


CRF_PRESETS: dict[str, CrfConfig] = {
    # The disabled cell of GWM's released image notebook; what its video scores with CRF used was not published.
    "gwm": CrfConfig(
        position_px=67.0, colour=3.0, bilateral_weight=4.0, smoothness_px=1.0, smoothness_weight=3.0, num_iterations=10
    ),
    # RCF's released post-processing of final masks, which goes back to CIS: one bilateral term, masks over 0.8.
    "rcf": CrfConfig(position_px=60.0, colour=5.0, bilateral_weight=5.0, num_iterations=50, mask_gain=1 / 0.8),
}
"""Settings by the name that reports print beside every score."""


def crf_preset(name: str) -> CrfConfig:
    """Return the settings of that name; raises InputError for an unknown one."""
    if name not in CRF_PRESETS:
        raise InputError(f"crf={name!r}: expected one of {', '.join(CRF_PRESETS)}")
    return CRF_PRESETS[name]


class DenseCrf:
    """Refines label probabilities using the image's colours. Runs on the CPU, also for tensors on a GPU."""

    def __init__(self, config: CrfConfig) -> None:
        self.config = config

    def refine(self, image: UInt8[Tensor, "3 H W"], probabilities: Float[Tensor, "l H W"]) -> Float[Tensor, "l H W"]:
        """Return the probabilities of l >= 2 labels after mean field; the unary energy is -log of those given.

        ``image`` is RGB, and ``probabilities`` hold one distribution per pixel. Thread-safe. Raises InputError for
        mismatched shapes, a single label, or values that are not probabilities.
        """
        _check(image, probabilities)
        given = probabilities.detach().to("cpu", torch.float32)
        unary = -given.clamp_min(self.config.least_probability).log().flatten(1)
        refined = _mean_field(self._terms(image.cpu()), unary.numpy(), self.config.num_iterations)
        return torch.from_numpy(refined).view_as(given).to(probabilities.device)

    def refine_mask(self, image: UInt8[Tensor, "3 H W"], foreground: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Return the refined probability of the foreground, from a soft mask in 0..1.

        Raises InputError as ``refine`` does.
        """
        if foreground.shape != image.shape[1:]:
            raise InputError(
                f"foreground={tuple(foreground.shape)} for an image of {tuple(image.shape)}: expected equal sizes"
            )
        least = self.config.least_probability
        foreground = self._prepared(foreground.detach().float()).clamp(least, 1 - least)
        return self.refine(image, torch.stack([foreground, 1 - foreground]))[0]

    def _prepared(self, foreground: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Amplify a mask of 8 bits and stretch it to its maximum, as RCF's script does.

        Its blur of sigma 0.1 before the stretch changes nothing: the weight of the next pixel is exp(-50).
        """
        if self.config.mask_gain is None:
            return foreground
        levels = ((foreground * 255).round() * self.config.mask_gain).clamp_max(255).floor()
        return levels / levels.max().clamp_min(1)

    def _terms(self, image: UInt8[Tensor, "3 H W"]) -> list[tuple[float, Lattice]]:
        """Return the weight and filter of each pairwise term whose weight is not 0."""
        config = self.config
        terms = []
        height, width = image.shape[1:]
        if config.smoothness_weight:
            terms.append((config.smoothness_weight, _smoothness(height, width, config.smoothness_px)))
        if config.bilateral_weight:
            features = torch.cat([_positions(height, width) / config.position_px, image.flatten(1) / config.colour])
            terms.append((config.bilateral_weight, Lattice(features.T.numpy())))
        return terms


def _positions(height: int, width: int) -> Float[Tensor, "2 n"]:
    rows, columns = torch.meshgrid(torch.arange(height), torch.arange(width), indexing="ij")
    return torch.stack([columns, rows]).flatten(1).float()


@lru_cache(maxsize=4)
def _smoothness(height: int, width: int, pixels: float) -> Lattice:
    """Return the filter that does not depend on colours; the frames of a clip share it."""
    return Lattice((_positions(height, width) / pixels).T.numpy())


def _mean_field(terms: Sequence[tuple[float, Lattice]], unary: Floats, num_iterations: int) -> Floats:
    """Return the label probabilities [l, n] after mean field iterations from the softmax of -unary.

    A pixel's probabilities sum to one, so the last label is not filtered and the other logits are relative to it; a
    binary mask needs a single row. Uses NumPy, since torch would spread each short step over threads that are busy
    with other frames.
    """
    total = sum((weight * lattice.total for weight, lattice in terms), np.zeros_like(unary[0]))
    given = unary[-1] - unary[:-1]
    probabilities = _probabilities(given)
    for _ in range(num_iterations):
        messages = np.zeros_like(given)
        for message, values in zip(messages, probabilities, strict=True):
            for weight, lattice in terms:
                message += weight * lattice.filter(values)
        probabilities = _probabilities(messages + messages.sum(0) - total + given)
    return np.concatenate([probabilities, (1 - probabilities.sum(0, keepdims=True)).clip(0)])


def _probabilities(logits: Floats) -> Floats:
    """Return the softmax over k logits and an implicit last logit of 0, without the last probability."""
    largest = logits.max(0).clip(0)
    powers = np.exp(logits - largest)
    return powers / (powers.sum(0) + np.exp(-largest))


def _check(image: Tensor, probabilities: Tensor) -> None:
    if image.ndim != 3 or image.shape[0] != 3 or image.dtype != torch.uint8 or 0 in image.shape:
        raise InputError(f"image={image.dtype} {tuple(image.shape)}: expected uint8 RGB [3, H, W]")
    if probabilities.ndim != 3 or probabilities.shape[1:] != image.shape[1:]:
        raise InputError(
            f"probabilities={tuple(probabilities.shape)} for an image of {tuple(image.shape)}: expected [l, H, W] of "
            "the image's size; resize them first"
        )
    if probabilities.shape[0] < 2:
        raise InputError("probabilities of 1 label: expected at least 2, such as a mask and its complement")
    if not probabilities.isfinite().all():
        raise InputError("probabilities hold NaN or infinite values: expected one distribution per pixel")
    gap = float((probabilities.sum(0) - 1).abs().max())
    if probabilities.min() < 0 or gap > _SUM_TOLERANCE:
        raise InputError(
            f"probabilities from {float(probabilities.min()):.3g}, with sums up to {gap:.3g} away from 1: expected one "
            "distribution per pixel, such as a softmax over labels"
        )
