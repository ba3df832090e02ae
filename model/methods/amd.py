"""AMD, "The Emergence of Objectness" (Liu et al., NeurIPS 2021): segmentation learned by view synthesis.

A segmentation network splits each frame into segments, and a motion network predicts one displacement per segment. The
loss compares each frame with its warped neighbour. Neither network is pretrained, and no precomputed flow is needed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.losses.photometric import PhotometricForm, photometric_loss, ssim_distance
from model.methods.base import Method
from model.methods.frame_pairs import FramePairConfig, crop_pairs, random_windows, stack_frames
from model.networks.segment_flow import SegmentFlow
from model.optical_flow.warp import other_frames, warp
from model.types import FramePair, LossTerms, PairPart, Segmentation

DILATIONS = ((1, 1), (2, 2))  # released code


@dataclass(frozen=True, kw_only=True)
class AmdConfig(FramePairConfig):
    """Settings of AMD. Defaults are those of the released code."""

    name: Literal["amd"] = "amd"
    num_segments: int = 5
    """c in the paper: below 5 training is unstable, above 5 objects are split."""
    flow_size: tuple[int, int] = (384, 640)
    """Rows and columns that the crop is resized to for the motion network; multiples of 64."""
    loss: PhotometricForm = "released"
    masks_of: Literal["later_frame", "own_frame"] = "later_frame"
    """The frame in whose segments the flow is constant. The paper uses the flow's target frame."""
    normalise_features: bool = False
    """Standardise the motion network's features before they are correlated. Without it, as in the released code, that
    network learns nothing in the few hundred steps that a CPU allows."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.flow_size[0] % 64 or self.flow_size[1] % 64:
            raise InputError(f"flow_size={self.flow_size}: expected multiples of 64, such as (384, 640)")


class Amd(Method):
    """A segmentation network, and a motion network that is needed in training only."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "later_image")

    def __init__(self, config: AmdConfig) -> None:
        super().__init__(config)
        from model.networks.dilated_resnet import DilatedSegmenter  # timm takes seconds to import

        self.config = config
        self.network = DilatedSegmenter(
            num_segments=config.num_segments,
            dilations=DILATIONS,
            merge_features=False,
            width_divisor=config.width_divisor,
        )
        self.motion = SegmentFlow(normalises=config.normalise_features)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return both frames at ``image_size``, uint8 [2, 3, h, w]."""
        return {"frames": stack_frames(pair, self.config.image_size)}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the photometric loss between each frame and the other one warped; both get the same crop."""
        config = self.config
        windows = random_windows(len(batch["frames"]), config.image_size, config.crop_size)
        frames = crop_pairs(batch["frames"], windows, config.crop_size)
        logits, _ = self.network(frames)
        masks = logits.float().softmax(1)
        images = F.interpolate(frames / 255, config.flow_size, mode="bilinear", align_corners=True)
        flows = self._flows(images, masks)
        with torch.autocast(logits.device.type, enabled=False):
            loss = photometric_loss(images, flows, config.loss)
        return LossTerms(total=loss, parts={"photometric": loss.detach()}, images=frames, masks=masks, windows=windows)

    @torch.no_grad()
    def reconstruction_errors(
        self, images: Num[Tensor, "b 3 H W"], later_images: Num[Tensor, "b 3 H W"]
    ) -> Float[Tensor, "b h w"]:
        """Return (1 - SSIM) / 2 between each frame and the warped later frame."""
        frames, flow = self._frames_and_flow(images, later_images)
        return ssim_distance(frames, warp(other_frames(frames), flow)).mean(1)[: len(images)]

    @torch.no_grad()
    def explained_flow(
        self,
        images: Num[Tensor, "b 3 H W"],
        later_images: Num[Tensor, "b 3 H W"],
        flow: Float[Tensor, "b 2 Hf Wf"],
    ) -> dict[str, Float[Tensor, "b 2 h w"]]:
        """Return the predicted segment flow; ``flow`` is ignored."""
        return {"flow of the segments": self._frames_and_flow(images, later_images)[1][: len(images)]}

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at an eighth of ``image_size``; ``flow`` is ignored."""
        return self.segment_at(images, self.config.image_size)

    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``segment``, with the input resized to ``size`` (rows, columns)."""
        return self.network.segment(images, size)

    def _flows(self, frames: Float[Tensor, "n 3 h w"], masks: Float[Tensor, "n k hm wm"]) -> list[Tensor]:
        """Return the flow between the frames of each pair, finest first, as ``SegmentFlow`` does."""
        return self.motion(frames, masks if self.config.masks_of == "later_frame" else other_frames(masks))

    def _frames_and_flow(
        self, images: Num[Tensor, "b 3 H W"], later_images: Num[Tensor, "b 3 H W"]
    ) -> tuple[Float[Tensor, "n 3 h w"], Float[Tensor, "n 2 h w"]]:
        """Return the uncropped frames at ``flow_size`` (all first frames, then all later ones) and their flow."""
        both = torch.cat([images, later_images]).float()
        frames = F.interpolate(both / 255, self.config.flow_size, mode="bilinear", align_corners=True)
        return frames, self._flows(frames, self.segment(both).probabilities)[0]
