"""AMD (``amd.py``) on cached tokens of a frozen DINOv2, cheap enough for a CPU.

The principle is the paper's: segments from appearance, one translation per segment, and a photometric loss, without
optical flow. A segment's translation is measured (``losses/segment_motion.py``) instead of predicted by a network.

All segments start with the camera's motion, so the photometric loss alone separates the objects late, and often splits
them between segments. The paper observes that the object's segment has the largest reconstruction error. A warm-up
therefore trains the first segment to cover the cells with the largest error.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.losses.photometric import photometric_errors
from model.losses.segment_motion import CELL_PX, cell_correlation, segment_translations
from model.methods.base import FetchBackbone, Method, MethodConfig
from model.networks.dino_segmenter import PATCH_PX, DinoConfig, DinoSegmenter, FrozenTokens, mask_size, resize_input
from model.segments import blend
from model.types import FramePair, LossTerms, PairPart, Segmentation

_WARM_UP_FRACTION = 0.3  # of the steps; a warm-up that never ended cost 3 J
_OUTLIER_QUANTILE = 0.85  # of the errors of a frame's cells


@dataclass(frozen=True, kw_only=True)
class AmdDinoConfig(MethodConfig):
    """Settings of AMD on a frozen backbone."""

    name: Literal["amd_dino"] = "amd_dino"
    num_segments: int = 5
    dino: DinoConfig = field(default_factory=DinoConfig)
    """Frozen backbone and decoder. Choose the linear one: the convolutional one learns parallax, and loses 20 J."""
    image_size: tuple[int, int] = (176, 320)
    """Rows and columns of the network's input; 8 pixels make a patch, and frames are compared at half this size."""
    outlier_weight: float = 0.0
    """Initial weight of the warm-up loss, which draws the first segment to the cells with the largest error."""

    def __post_init__(self) -> None:
        if self.num_segments < 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2 or more, foreground and background")
        if not self.outlier_weight >= 0:
            raise InputError(f"outlier_weight={self.outlier_weight}: expected 0 or more")
        if min(self.image_size) < 2 * PATCH_PX:
            raise InputError(f"image_size={self.image_size}: expected sides of {2 * PATCH_PX} or more")

    @property
    def frozen_tokens(self) -> FrozenTokens:
        """One token per patch of ``image_size``."""
        return FrozenTokens.at(self.dino, self.image_size)

    @property
    def max_training_frames(self) -> int:
        """See ``dino.num_frames``."""
        return self.dino.num_frames

    def pinned(self, hash_of: Callable[[str], str]) -> AmdDinoConfig:
        """Return these settings with the hash of the backbone."""
        return replace(self, dino=self.dino.pinned(hash_of))


class AmdDino(Method):
    """A decoder that segments; nothing else is learned."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "later_image")
    has_stable_roles = True
    anchor_weight = 0.1  # within one clip, the photometric loss also falls when the object's segment drifts

    def __init__(self, config: AmdDinoConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = DinoSegmenter(config.dino, config.num_segments)

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Load the backbone. Raises WeightsError if it is unavailable or does not match the config."""
        self.network.attach_backbone(fetch(self.config.dino.features, self.config.dino.features_sha256, ()))

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return ``image``, ``tokens``, both ``frames`` uint8 [2, 3, h, w] at the masks' size, and ``correlation``."""
        size = mask_size(self.config.image_size)
        frames = torch.cat([resize_input(image[None], size) for image in (pair.image, pair.later_image)]).round()
        sample = self.network.prepare(pair.image, self.config.image_size, pair.tokens)
        return {**sample, "frames": frames.byte(), "correlation": cell_correlation(*frames.mean(1) / 255).half()}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the photometric loss between each first frame and the second one, warped by the segments' flow."""
        images = batch["image"].float()
        frames = batch["frames"] / 255
        logits, _ = self.network(images, batch["tokens"])
        with torch.autocast(logits.device.type, enabled=False):
            masks = logits.float().softmax(1).contiguous()
            first, second = frames.mean(2, keepdim=True).unbind(1)
            flow = blend(segment_translations(first, second, batch["correlation"].float(), masks), masks)
            errors = photometric_errors(frames[:, 0], frames[:, 1], flow)
            loss = errors.mean()
            outliers = _outlier_loss(masks[:, :1], errors.detach())
        parts = {"photometric": loss.detach(), "outliers": outliers.detach()}
        loss = loss + self.config.outlier_weight * max(0.0, 1 - progress / _WARM_UP_FRACTION) * outliers
        return LossTerms(total=loss, parts=parts, images=images, masks=masks, tokens=batch["tokens"])

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at half of ``image_size``; ``flow`` is ignored."""
        return self.segment_at(images, self.config.image_size)

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``segment``, with the input resized to ``size`` (rows, columns)."""
        return self.network.segment(images, size)


def _outlier_loss(mask: Float[Tensor, "b 1 h w"], errors: Float[Tensor, "b _ _"]) -> Float[Tensor, ""]:
    """Return the cross entropy between a segment and the cells of each frame that have the largest errors."""
    cells, covered = (F.avg_pool2d(each, CELL_PX).flatten(1) for each in (F.pad(errors, (1, 1, 1, 1))[:, None], mask))
    is_outlier = cells > cells.quantile(_OUTLIER_QUANTILE, 1, keepdim=True)
    return -torch.where(is_outlier, covered, 1 - covered).clamp_min(1e-5).log().mean()
