"""AMD and IMAS on cached tokens of a frozen DINOv2, cheap enough for a CPU."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.images import resize_flow
from model.losses.motion_models import motion_model, remove_global_motion
from model.losses.photometric import CELL_PX, cell_correlation, photometric_errors, segment_translations
from model.losses.residual_flow import entropy_loss, explain_flow, flow_error
from model.methods.base import FetchBackbone, Method, MethodConfig
from model.networks.dino_segmenter import PATCH_PX, DinoConfig, DinoSegmenter, FrozenTokens, mask_size, resize_input
from model.segments import blend, segment_averages
from model.types import FramePair, LossTerms, PairPart, Segmentation

_WARM_UP_FRACTION = 0.3  # of the steps; a warm-up that never ended cost 3 J
_OUTLIER_QUANTILE = 0.85  # of the errors of a frame's cells
_NOISE_FRACTION = 0.0006
"""Flow whose RMS deviation from the camera's motion is below this fraction of the frame width is not amplified more."""


@dataclass(frozen=True, kw_only=True)
class _OnDinoConfig(MethodConfig):
    dino: DinoConfig
    image_size: tuple[int, int]

    def __post_init__(self) -> None:
        if self.num_segments < 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2 or more, foreground and background")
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

    def pinned(self, hash_of: Callable[[str], str]) -> _OnDinoConfig:
        """Return these settings with the hash of the backbone."""
        return replace(self, dino=self.dino.pinned(hash_of))


class _OnDino(Method):
    has_stable_roles = True

    def __init__(self, config: _OnDinoConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = DinoSegmenter(config.dino, config.num_segments)

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Load the backbone. Raises WeightsError if it is unavailable or does not match the config."""
        self.network.attach_backbone(fetch(self.config.dino.features, self.config.dino.features_sha256, ()))

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at half of ``image_size``; ``flow`` is ignored."""
        return self.segment_at(images, self.config.image_size)

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``segment``, with the input resized to ``size`` (rows, columns)."""
        return self.network.segment(images, size)


@dataclass(frozen=True, kw_only=True)
class AmdDinoConfig(_OnDinoConfig):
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
        super().__post_init__()
        if not self.outlier_weight >= 0:
            raise InputError(f"outlier_weight={self.outlier_weight}: expected 0 or more")


class AmdDino(_OnDino):
    """AMD (``amd.py``) with a decoder that segments; nothing else is learned.

    The principle is the paper's: segments from appearance, one translation per segment, and a photometric loss, without
    optical flow. A segment's translation is measured (``segment_translations``) instead of predicted by a network.

    All segments start with the camera's motion, so the photometric loss alone separates the objects late, and often
    splits them between segments. The paper observes that the object's segment has the largest reconstruction error. A
    warm-up therefore trains the first segment to cover the cells with the largest error.
    """

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "later_image")
    anchor_weight = 0.1  # within one clip, the photometric loss also falls when the object's segment drifts

    config: AmdDinoConfig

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


def _outlier_loss(mask: Float[Tensor, "b 1 h w"], errors: Float[Tensor, "b _ _"]) -> Float[Tensor, ""]:
    """Return the cross entropy between a segment and the cells of each frame that have the largest errors."""
    cells, covered = (F.avg_pool2d(each, CELL_PX).flatten(1) for each in (F.pad(errors, (1, 1, 1, 1))[:, None], mask))
    is_outlier = cells > cells.quantile(_OUTLIER_QUANTILE, 1, keepdim=True)
    return -torch.where(is_outlier, covered, 1 - covered).clamp_min(1e-5).log().mean()


@dataclass(frozen=True, kw_only=True)
class ImasDinoConfig(_OnDinoConfig):
    """Settings of IMAS on a frozen backbone."""

    name: Literal["imas_dino"] = "imas_dino"
    num_segments: int = 4
    dino: DinoConfig = field(default_factory=DinoConfig)
    """Frozen backbone and decoder."""
    image_size: tuple[int, int] = (176, 320)
    """Rows and columns of the network's input; 8 pixels make a patch, and the masks have half this size."""
    inference_size: tuple[int, int] | None = None
    """The same in inference; None is ``image_size``. More patches stand in for the paper's feature merging. With a
    size of its own, the backbone runs in bfloat16 where the device has it."""
    flow_rms_px: float = 10.0
    """Each sample's flow, less the camera's motion, is scaled to this RMS, so that slow and fast clips weigh the same.
    The residual is bounded by 10 px on that scale."""
    affine: bool = True
    """Explain each segment's affine motion too (released code, SegTrackv2 and FBMS59)."""
    entropy_weight: float = 0.05
    """Weight of RCF's entropy loss, which sharpens masks."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.inference_size and min(self.inference_size) < 2 * PATCH_PX:
            raise InputError(f"inference_size={self.inference_size}: expected sides of {2 * PATCH_PX} or more")
        if not self.flow_rms_px > 0:
            raise InputError(f"flow_rms_px={self.flow_rms_px}: expected a positive number of pixels")


class ImasDino(_OnDino):
    """The first stage of IMAS and RCF (``imas.py``): a decoder, and for training a head for the residual flow.

    The loss is theirs: the L1 error of one motion per segment plus a bounded, learned residual. So that the backbone
    runs once per training frame, there is no crop and no colour jitter, and the residual is predicted from the first
    frame alone. A segment's motion is its least-squares fit to the optical flow instead of the output of a network.
    """

    config: ImasDinoConfig

    def __init__(self, config: ImasDinoConfig) -> None:
        super().__init__(config)
        dino = config.dino
        num_logits = 4 * config.num_segments
        if dino.decoder != "convolutional":
            self.residual = nn.Sequential(nn.Conv2d(len(dino.blocks) * dino.channels, num_logits, 1))
        else:
            width = dino.hidden_channels
            self.residual = nn.Sequential(
                nn.Conv2d(width, width, 3, padding=1), nn.ReLU(inplace=True), nn.Conv2d(width, num_logits, 1)
            )

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return ``image``, ``tokens``, the scaled ``flow`` [2, h, w] at the masks' size, and if it is ``backward``."""
        size = mask_size(self.config.image_size)
        flow = resize_flow(pair.flow.nan_to_num(0.0, 0.0, 0.0), size, "area")
        flow = remove_global_motion(flow[None], motion_model("quadratic"))[0]
        rms = flow.square().sum(0).mean().sqrt().clamp_min(_NOISE_FRACTION * size[1])
        sample = self.network.prepare(pair.image, self.config.image_size, pair.tokens)
        return {**sample, "flow": flow * self.config.flow_rms_px / rms, "backward": torch.tensor(pair.gap < 0)}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the flow reconstruction error in scaled pixels, plus the entropy loss."""
        images = batch["image"].float()
        flow = batch["flow"]
        logits, features = self.network(images, batch["tokens"])
        forward, backward = self.residual(features).float().chunk(2, dim=1)
        with torch.autocast(logits.device.type, enabled=False):
            masks = logits.float().softmax(1).contiguous()
            residual = backward.where(batch["backward"][:, None, None, None], forward).contiguous()
            explained = explain_flow(flow, masks, segment_averages(flow, masks), residual, affine=self.config.affine)
            unexplained = flow_error(flow, explained)
            total = unexplained + self.config.entropy_weight * entropy_loss(masks)
        parts = {"unexplained_flow": unexplained.detach()}
        return LossTerms(total=total, parts=parts, images=images, masks=masks, tokens=batch["tokens"])

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at half of ``inference_size``; ``flow`` is ignored."""
        size = self.config.inference_size
        if size is None:
            return super().segment(images)
        return self.network.segment(images, size, allows_bfloat16=True)
