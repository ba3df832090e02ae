"""Functions of ``model`` whose successors take other arguments, or return another type."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor
from torch.nn import functional as F

from model.errors import WeightsError
from model.losses.motion_models import MotionModelName, fit_motion, motion_fields, motion_model
from model.masks import Image
from model.methods import Method, dino_clustering
from model.metrics import image, video
from model.video._cache import MeasurementCache
from model.video._photo import learned_objects
from model.video.cues import motion
from model.weights import sha256_of


@dataclass(frozen=True, kw_only=True, eq=False)
class ImageScores:
    """Scores of one image, 0..1. ``f_curve`` has F-beta at each threshold."""

    accuracy: float
    j: float
    f_beta: float
    mean_absolute_error: float
    f_curve: Float[Tensor, " t"]


def score_image(soft: Float[Tensor, "H W"], annotation: Bool[Tensor, "H W"]) -> ImageScores:
    """Score a soft mask. J is 0 if both masks are empty."""
    scores = image.score_image(soft, annotation)
    return ImageScores(
        accuracy=scores["accuracy"],
        j=scores["J"] if annotation.any() else 0.0,
        f_beta=scores["F_beta"],
        mean_absolute_error=scores["MAE"],
        f_curve=image.f_beta_above(soft, annotation, image.thresholds(soft.dtype, soft.device)).cpu(),
    )


def region_similarity(
    predicted: Bool[Tensor, "*n H W"], annotation: Bool[Tensor, "*n H W"], empty_score: float = 1.0
) -> Float[Tensor, "*n"]:
    """Return J of each frame, or ``empty_score`` where both masks are empty."""
    scores = video.region_similarity(predicted, annotation)
    return scores.where((predicted | annotation).flatten(-2).any(-1).cpu(), empty_score)


def spectral_clusters(points: Float[Tensor, "b n c"], num_clusters: int) -> Int[Tensor, "b n"]:
    """Cluster each set of points of a batch."""
    return torch.stack([dino_clustering.spectral_clusters(each, num_clusters) for each in points])


def blended_reconstruction(
    probabilities: Float[Tensor, "b k h w"], flow: Float[Tensor, "b 2 H W"], name: MotionModelName = "quadratic"
) -> Float[Tensor, "b 2 H W"]:
    """Return the flow that the segments' motion models explain together."""
    model = motion_model(name)
    size = (flow.shape[-2], flow.shape[-1])
    masks = F.interpolate(probabilities, size=size, mode="bilinear", align_corners=False)
    fields = motion_fields(fit_motion(masks.square(), flow, model), size, model)
    return (masks[:, :, None] * fields).sum(1)


def interpolate_frames(
    mask_at: Callable[[int], Float[Tensor, "h w"]], num_masks: int, num_frames: int, stride: int
) -> Iterator[Float[Tensor, "h w"]]:
    """Yield a mask for every frame, given those of every ``stride``-th."""
    return iter(motion.interpolate_frames([mask_at(index) for index in range(num_masks)], num_frames, stride))


def check_sha256(path: Path, expected: str) -> None:
    """Raise WeightsError unless a file has this hash."""
    if (found := sha256_of(path)) != expected.strip().lower():
        raise WeightsError(f"{path} has SHA-256 {found}, expected {expected}: fetch it again, or correct the hash")


def segment_image(model: Method, image: Image, cache: MeasurementCache | None = None) -> Float[Tensor, "h w"]:
    """Return the foreground of a single image by the model alone."""
    return learned_objects(model, image, cache or MeasurementCache()).mask


def load_checked(
    present: Callable[[Path], dict[str, Tensor]], path: Path, sha256: str | None = None
) -> dict[str, Tensor]:
    """Read named tensors from a file that must have this hash."""
    if sha256 is not None:
        check_sha256(path, sha256)
    return present(path)
