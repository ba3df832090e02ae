"""Appearance-based refinement, the second training stage of any method: self-training on CRF-refined pseudo-labels.

Optical flow finds objects but blurs their boundaries. An exponential moving average (EMA) of the model, the teacher,
segments the training images, and a dense CRF aligns its foreground with the image edges. Follows IMAS (Lian et al.,
2022) and RCF (CVPR 2023, stage 2.1)::

    target = CRF(image, min(teacher's p / certain, 1)) > 0.5
    loss   = method_weight * method's loss + weight * (2 mean(max(target - p, 0)^2) + mean(max(p - target, 0)^2))

p is the foreground probability: the sum of the segments chosen as the clip's foreground. A semantic constraint can
restrict the target to regions of similar appearance (``model/foreground/similarity.py``).
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import ClassVar, Literal, cast

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.dense_crf.crf import DenseCrf, crf_preset
from model.errors import InputError
from model.foreground.merging import FeatureSource, decoder_features
from model.foreground.similarity import DILATION, cut_out, dilated_match
from model.methods.base import AnySizeSegmenter, Method
from model.networks.dino_segmenter import DinoSegmenter
from model.types import LossTerms

FOREGROUND = "foreground"
"""Key in a batch, [b, k]: 1 for the segments that are the foreground of the sample's clip, 0 for the others."""

CUT_CERTAIN = 0.5
"""``certain`` for masks after the normalised cut (released code)."""

RCF_HEIGHT = 384
"""Image height at which RCF computes its pseudo-labels."""


@dataclass(frozen=True, kw_only=True)
class RefinementConfig:
    """Settings of the second stage. Defaults follow RCF's released stage 2.1, except for ``certain``."""

    __pydantic_config__: ClassVar[dict[str, str]] = {"extra": "forbid"}  # else a misspelt key is silently dropped

    enabled: bool = False
    """Whether to run refinement after the first stage."""
    step_share: float = 0.1
    """Number of steps, as a fraction of the first stage's."""
    rate_share: float = 0.1
    """Learning rate, as a fraction of the first stage's."""
    weight: float = 10.0
    """Weight of the pseudo-label loss."""
    method_weight: float = 1.0
    """Weight of the method's own loss."""
    teacher_momentum: float = 0.999
    """EMA decay of the teacher. 1 freezes the first stage's model as the teacher (IMAS-LR)."""
    certain: float = 1.0
    """Teacher probabilities are divided by this value, so lower values enlarge the pseudo-labels. RCF uses 0.7 and
    thresholds its masks at 0.35; with the threshold of 0.5 used here, 0.7 lets small objects flood flat backgrounds."""
    constraint: Literal["none", "match", "cut"] = "none"
    """Semantic constraint on the pseudo-labels. match: keep the pixels that resemble the mean foreground feature
    (IMAS). cut: keep the mask that minimises the normalised cut (RCF, stage 2.2)."""
    crf_first: bool = False
    """Run an unconstrained stage before the constrained one, like RCF's stages 2.1 and 2.2."""
    dilation: int = DILATION
    """Odd kernel size by which ``match`` dilates the matching region. IMAS uses 7 on SegTrackv2 and FBMS59."""
    features: Literal["decoder", "colour", "dino"] = "decoder"
    """Features that the constraint compares: the teacher's own (those of its backbone, if it has one), colours, or
    DINO keys."""
    feature_weights: str | None = None
    """Name, file or URI of the DINO ViT, such as dino-vit-s8."""
    feature_sha256: str | None = None
    """SHA-256 of that file, 64 hex digits; needed for a URI."""

    def __post_init__(self) -> None:
        if not (self.step_share > 0 and self.rate_share > 0):
            raise InputError(f"step_share={self.step_share}, rate_share={self.rate_share}: expected fractions above 0")
        if self.weight < 0 or self.method_weight < 0:
            raise InputError(f"weight={self.weight}, method_weight={self.method_weight}: expected 0 or more")
        if not 0 < self.certain <= 1:
            raise InputError(f"certain={self.certain}: expected a probability above 0, such as 0.7")
        if self.crf_first and self.constraint == "none":
            raise InputError("crf_first=True: expected a constraint for the stage after it, such as constraint=cut")
        if self.dilation < 1 or self.dilation % 2 == 0:
            raise InputError(f"dilation={self.dilation}: expected an odd number of pixels, such as 3 or 7")
        if not 0 <= self.teacher_momentum <= 1:
            raise InputError(f"teacher_momentum={self.teacher_momentum}: expected a value between 0 and 1")


class Refinement(nn.Module):
    """Training wrapper around a trained method and its teacher. Only the method is published.

    ``teacher`` changes with every step, so checkpoints must include it.
    """

    def __init__(self, method: Method, config: RefinementConfig, features: FeatureSource = decoder_features) -> None:
        """Copy the method as the initial teacher. Raises InputError if the method has a fixed input size."""
        super().__init__()
        if not isinstance(method, AnySizeSegmenter):
            raise InputError(f"{type(method).__name__} can not be refined: expected a method with segment_at")
        frozen = {id(parameter): parameter for parameter in method.parameters() if not parameter.requires_grad}
        self.method = method
        self.teacher = copy.deepcopy(method, frozen).requires_grad_(False).eval()
        self.config = config
        self._features = features

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the sum of both losses. The method stays in its last training phase regardless of ``progress``."""
        terms = self.method(batch, 1.0)
        if terms.images is None or terms.masks is None:
            raise InputError(f"{type(self.method).__name__} can not be refined: its loss comes without its masks")
        # Methods that segment both frames of a pair return all first frames, then all second ones.
        chosen = batch[FOREGROUND].repeat(len(terms.masks) // len(batch[FOREGROUND]), 1)
        mask = _foreground(terms.masks, chosen)
        target = self.targets(terms.images, chosen, terms.tokens)
        loss = asymmetric_loss(mask, F.interpolate(target[:, None], mask.shape[-2:], mode="area")[:, 0])
        return LossTerms(
            total=self.config.method_weight * terms.total + self.config.weight * loss,
            parts={**terms.parts, "refinement": loss.detach()},
            masks=terms.masks,
            windows=terms.windows,
        )

    @torch.no_grad()
    def targets(
        self,
        images: Float[Tensor, "n 3 H W"],
        chosen: Float[Tensor, "n k"],
        tokens: Float[Tensor, "n rows columns c"] | None = None,
    ) -> Float[Tensor, "n H W"]:
        """Return binary pseudo-labels: the teacher's foreground, refined by the CRF.

        ``tokens`` are the cached output of a frozen backbone, which the teacher then only decodes.
        """
        size = (int(images.shape[-2]), int(images.shape[-1]))
        if tokens is None:
            seen = self.teacher.segment_at(images, size)
        else:
            seen = cast(DinoSegmenter, self.teacher.network).decode(images, tokens)
        soft = _foreground(seen.probabilities, chosen)
        target = _follow_edges(soft / self.config.certain, images)
        if self.config.constraint == "none":
            return target
        features = self._features(images, seen)
        with torch.autocast(images.device.type, enabled=False):  # bf16 is too coarse for sums over pixels
            if self.config.constraint == "match":
                alike = dilated_match(soft, features, self.config.dilation)
                return target * F.interpolate(alike[:, None], size, mode="nearest")[:, 0]
            return target * _follow_edges(cut_out(soft, features) / CUT_CERTAIN, images)

    @torch.no_grad()
    def after_step(self) -> None:
        """Update the teacher's moving average."""
        self.method.after_step()
        for kept, new in zip(self.teacher.state_dict().values(), self.method.state_dict().values(), strict=True):
            if kept.is_floating_point():
                kept.lerp_(new, 1 - self.config.teacher_momentum)
            else:
                kept.copy_(new)


def asymmetric_loss(mask: Float[Tensor, "n h w"], target: Float[Tensor, "n h w"]) -> Float[Tensor, ""]:
    """Return the mean squared error, with missed foreground weighted twice as much as excess foreground."""
    return 2 * (target - mask).relu().square().mean() + (mask - target).relu().square().mean()


def _foreground(masks: Float[Tensor, "n k h w"], chosen: Float[Tensor, "n k"]) -> Float[Tensor, "n h w"]:
    return (masks * chosen[:, :, None, None]).sum(1)


def _follow_edges(soft: Float[Tensor, "n h w"], images: Float[Tensor, "n 3 H W"]) -> Float[Tensor, "n H W"]:
    """Refine soft masks with RCF's dense CRF and threshold them, on as many threads as torch uses.

    The spatial kernel is scaled with the image height. Ten iterations give almost the same masks as RCF's 50.
    """
    rcf = crf_preset("rcf")
    height, width = images.shape[-2:]
    near = rcf.position_px * height / RCF_HEIGHT
    crf = DenseCrf(replace(rcf, mask_gain=None, position_px=near, num_iterations=10))
    resized = F.interpolate(soft[:, None], (height, width), mode="bilinear")[:, 0].clamp(0, 1)
    with ThreadPoolExecutor(torch.get_num_threads()) as pool:
        refined = pool.map(crf.refine_mask, images.round().to(torch.uint8).cpu(), resized.cpu())
        return (torch.stack(list(refined)) > 0.5).to(images)
