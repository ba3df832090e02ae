"""First stage of IMAS (Lian et al., 2022) and its successor RCF (CVPR 2023): segmentation by relaxed common fate.

The optical flow of a segment is one motion plus a residual that may differ from pixel to pixel but is bounded. So parts
that move on their own, such as legs, stay with their object. See ``model/losses/residual_flow.py``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.images import resize_flow
from model.losses.residual_flow import compactness_loss, entropy_loss, explain_flow, flow_error
from model.methods.base import FetchBackbone, Method
from model.methods.frame_pairs import FramePairConfig, crop_pairs, random_windows, stack_frames, vary_colours
from model.networks.segment_flow import LearnedMotion
from model.types import FramePair, LossTerms, PairPart, Segmentation

DILATIONS = ((1, 2), (2, 4))  # released code
FLOW_SIZE = (480, 854)
"""Grid whose pixels optical flow is measured in. The residual's bound and the limit below are in these pixels."""
MAX_FLOW_PX = 20.0  # released code


@dataclass(frozen=True, kw_only=True)
class ImasConfig(FramePairConfig):
    """Settings of IMAS. Defaults are RCF's released configuration for DAVIS2016, without its pretrained backbone."""

    name: Literal["imas"] = "imas"
    num_segments: int = 4
    merge_features: bool = True
    """Also feed the backbone's first stage to the head, which doubles the resolution of the masks."""
    residual: Literal["none", "bounded", "scaling"] = "bounded"
    """How a pixel's motion may differ from its segment's: not at all, by 10 px, or in proportion (ablation)."""
    affine: bool = False
    """Explain each segment's affine motion too (released code, SegTrackv2 and FBMS59)."""
    robust_loss: bool = False
    """Down-weight large errors (ablation)."""
    entropy_weight: float = 0.05
    """Weight of the entropy loss, which sharpens masks. The IMAS paper rejects it; RCF's code uses it."""
    compactness_weight: float = 0.0
    """Weight of the loss that keeps segment 0 compact (released code: 1 on SegTrackv2)."""
    vary_colours: bool = True
    backbone_weights: str | None = None
    """Name, path or URI of the ResNet-50 that a training starts from (papers: DenseCL); none: random."""
    backbone_sha256: str | None = None
    """SHA-256 of that file, 64 hex digits; needed for a URI."""


class Imas(Method):
    """A segmentation network, and two that explain optical flow and are needed in training only."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "later_image", "flow", "flow_back")

    def __init__(self, config: ImasConfig) -> None:
        super().__init__(config)
        from model.networks.dilated_resnet import DilatedHead, DilatedSegmenter  # timm takes seconds to import

        self.config = config
        self.network = DilatedSegmenter(
            num_segments=config.num_segments,
            dilations=DILATIONS,
            merge_features=config.merge_features,
            width_divisor=config.width_divisor,
        )
        self.motion = LearnedMotion()
        self.residual = None
        if config.residual != "none":
            channels = self.network.backbone.channels[-1]
            self.residual = DilatedHead(2 * channels, 4 * config.num_segments, config.width_divisor)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return both frames at ``image_size``, uint8 [2, 3, h, w], and the flow both ways, float16 [2, 2, H, W].

        float16 holds flow of up to 20 px to 1/128 px, as precisely as datasets do.
        """
        flows = torch.stack([resize_flow(flow, FLOW_SIZE, "nearest") for flow in (pair.flow, pair.flow_back)])
        flows = flows.nan_to_num(0.0).clamp(-MAX_FLOW_PX, MAX_FLOW_PX)
        return {"frames": stack_frames(pair, self.config.image_size), "flows": flows.half()}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the flow reconstruction error in pixels, summed over both directions, plus the regularisers."""
        config = self.config
        windows = random_windows(len(batch["frames"]), config.image_size, config.crop_size)
        frames = crop_pairs(batch["frames"], windows, config.crop_size)
        logits, features = self.network(vary_colours(frames) if config.vary_colours else frames)
        residual = self._residual_logits(features)
        with torch.autocast(logits.device.type, enabled=False):
            masks = logits.float().softmax(1)
            flow = crop_pairs(batch["flows"], windows, (masks.shape[-2], masks.shape[-1]))
            explained = explain_flow(
                flow,
                masks,
                self.motion(flow, masks),
                residual,
                scaling=config.residual == "scaling",
                affine=config.affine,
            )
            unexplained = 2 * flow_error(flow, explained, robust=config.robust_loss)
            total = (
                unexplained
                + config.entropy_weight * entropy_loss(masks)
                + config.compactness_weight * compactness_loss(masks[:, 0])
            )
        parts = {"unexplained_flow": unexplained.detach()}
        return LossTerms(total=total, parts=parts, images=frames, masks=masks, windows=windows)

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at a quarter of ``image_size``; ``flow`` is ignored."""
        return self.segment_at(images, self.config.image_size)

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``segment``, with the input resized to ``size`` (rows, columns)."""
        return self.network.segment(images, size)

    @torch.no_grad()
    def explained_flow(
        self,
        images: Num[Tensor, "b 3 H W"],
        later_images: Num[Tensor, "b 3 H W"],
        flow: Float[Tensor, "b 2 Hf Wf"],
    ) -> dict[str, Float[Tensor, "b 2 h w"]]:
        """Return what training compares with ``flow``: the motion of the segments, the residual, and both together."""
        config = self.config
        both = F.interpolate(torch.cat([images, later_images]).float(), config.image_size, mode="bilinear")
        logits, features = self.network(both)
        masks = logits.float().softmax(1)[: len(images)]
        seen = torch.stack([resize_flow(one, FLOW_SIZE, "nearest") for one in flow]).clamp(-MAX_FLOW_PX, MAX_FLOW_PX)
        seen = F.interpolate(seen, masks.shape[-2:], mode="bilinear")
        residual = self._residual_logits(features)
        motions = self.motion(seen, masks)
        segments = explain_flow(seen, masks, motions, None, affine=config.affine)
        forward = None if residual is None else residual[: len(images)]
        whole = explain_flow(seen, masks, motions, forward, scaling=config.residual == "scaling", affine=config.affine)
        scale = seen.new_tensor([masks.shape[-1] / FLOW_SIZE[1], masks.shape[-2] / FLOW_SIZE[0]])[:, None, None]
        found = {"flow of the segments": segments, "residual flow": whole - segments, "reconstructed flow": whole}
        return {name: scale * part for name, part in found.items()}

    def load_pretrained(self, fetch: FetchBackbone) -> None:
        """Load the backbone that ``backbone_weights`` names, if any."""
        config = self.config
        if config.backbone_weights is not None:
            state = fetch(config.backbone_weights, config.backbone_sha256, ("resnet50",))
            self.network.backbone.load_pretrained(state, config.backbone_weights)

    def _residual_logits(self, features: Float[Tensor, "n c h w"]) -> Float[Tensor, "n r h w"] | None:
        """Predict residuals from the features of both frames; return all forward ones, then all backward ones."""
        if self.residual is None:
            return None
        both = self.residual(torch.cat(features.chunk(2), dim=1))
        return torch.cat(both.float().chunk(2, dim=1))
