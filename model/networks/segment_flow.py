"""Networks that estimate one motion per segment, not per pixel.

``SegmentFlow`` of AMD (Liu et al., NeurIPS 2021) takes two images. It is PWC-lite with a different head: at each level
the motion features are averaged over each segment, and a small MLP turns each average into a flow update::

    V   = matcher(phi_t, phi_s, F)                       96 channels
    F_m = 2 * F_m + g(sum_p S_m V / sum_p S_m)           one vector per segment m
    F   = sum_m S_m F_m

The next level gets F, enlarged, and not F_m: it warps by F, and its estimator reads F.

``LearnedMotion`` of IMAS and RCF (Lian et al., 2022) reads given optical flow.
"""

from __future__ import annotations

from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.optical_flow.pwc_networks import (
    MOTION_CHANNELS,
    OUTPUT_STRIDE,
    PwcLiteMatcher,
    convolution,
    enlarge_flow,
    start_flow,
)
from model.optical_flow.warp import other_frames
from model.segments import blend, segment_averages

CHANNELS = 64  # released code of both


class MotionHead(nn.Sequential):
    """Average features over each segment, and turn each average into a motion."""

    def __init__(self, in_channels: int) -> None:
        super().__init__(convolution(in_channels, CHANNELS, size=1), nn.Conv2d(CHANNELS, 2, 1))

    def forward(  # type: ignore[override]  # nn.Sequential knows of one input
        self, features: Float[Tensor, "b c h w"], masks: Float[Tensor, "b k h w"]
    ) -> Float[Tensor, "b k 2"]:
        """Return one vector per segment."""
        averages = segment_averages(features, masks).mT[..., None]  # (b, c, k, 1)
        return super().forward(averages)[..., 0].mT


class SegmentFlow(nn.Module):
    """Flow between two images that is constant in each segment, up to soft borders."""

    def __init__(self, *, normalises: bool = False) -> None:
        """``normalises``: see ``PwcLiteMatcher``."""
        super().__init__()
        self.matcher = PwcLiteMatcher(normalises=normalises)
        self.head = MotionHead(MOTION_CHANNELS)
        self._initialise()

    def forward(self, images: Float[Tensor, "n 3 h w"], masks: Float[Tensor, "n k hm wm"]) -> list[Tensor]:
        """Return the flow from each frame to the other one of its pair at five resolutions, finest first.

        images: RGB in 0..1, sides multiples of 64; all first frames, then all second ones. masks: soft segments of any
        size that sum to one over k. Flows (n, 2, h, w), (n, 2, h/2, w/2), ... are in pixels of their own grids,
        enlarged four times from the levels. A flow uses the masks of the frame it leads to (paper, equations 4 to 7).
        Under autocast, flows stay in float32, since bfloat16 can not represent 640 distinct columns.
        """
        pyramid = self.matcher.pyramid(images)
        masks = other_frames(masks)
        flow = start_flow(pyramid[0]).float()
        motions = flow.new_zeros(*masks.shape[:2], 2)
        flows: list[Tensor] = []
        for level, features in enumerate(pyramid):
            if level:
                flow = enlarge_flow(flow, 2)
            segments = F.interpolate(masks, features.shape[-2:], mode="bilinear", align_corners=True)
            motion = self.matcher(level, features, other_frames(features), flow)
            with torch.autocast(flow.device.type, enabled=False):
                motions = 2 * motions + self.head(motion.float(), segments)
                flow = blend(motions, segments)
            flows.insert(0, enlarge_flow(flow, OUTPUT_STRIDE))
        return flows

    def _initialise(self) -> None:
        """Initialise the weights so that features vary between images and all segments have zero motion.

        With torch's default, which the released code uses, features are nearly constant and the motion is random.
        """
        for module in self.modules():
            if isinstance(module, nn.Conv2d):
                nn.init.kaiming_normal_(module.weight)
                if module.bias is not None:
                    nn.init.zeros_(module.bias)
        nn.init.zeros_(cast(nn.Linear, self.head[-1]).weight)


class LearnedMotion(nn.Module):
    """Predicts the motion of each segment from optical flow.

    A vector need not be the segment's mean flow: the network learns the one with the least loss.
    """

    def __init__(self) -> None:
        super().__init__()
        self.features = nn.Sequential(convolution(2, CHANNELS), convolution(CHANNELS, CHANNELS))
        self.head = MotionHead(CHANNELS)

    def forward(self, flow: Float[Tensor, "b 2 h w"], masks: Float[Tensor, "b k h w"]) -> Float[Tensor, "b k 2"]:
        """Return the motion of each segment in pixels of the flow."""
        return self.head(self.features(flow), masks)
