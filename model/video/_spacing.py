"""Tells continuous video from stills: a camera trap's burst or a time lapse, whose objects optical flow cannot follow.

A folder of stills states no frame rate, and a time lapse states that of its playback, so the images have to decide.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.images import resize_flow
from model.masks import Image, downscale
from model.optical_flow.warp import warp
from model.video._flow import FrameBatch
from model.video._masks import as_tensor
from model.video.background import difference, match_exposure

MAX_BURST_FRAMES = 10
"""Camera traps take up to this many stills per trigger."""

VISIBLE_CHANGE = 32
"""Grey levels by which a pixel must differ between two frames; noise and compression cause less."""

_SIDE_PX = 214  # of the images that are compared
_NOISE_FRACTION = 0.002  # of the frame; a change of about this size says little about the flow
_MAX_UNEXPLAINED = 0.25  # the median is 0.00 in ordinary video, and 0.46 for its frames about a second apart


@dataclass(eq=False)
class FrameSpacing:
    """Measures, while the frames of a chunk stream by, how much of their change the optical flow leaves unexplained."""

    num_frames: int = 0
    unexplained: list[float] = field(default_factory=list)

    def observe(self, batch: FrameBatch) -> None:
        """Measure the first pair of the batch that has forward flow."""
        self.num_frames += len(batch.images)
        for (image, following), by_gap in zip(pairwise(batch.images), batch.flows, strict=False):
            if (flow := by_gap.get(1)) is not None:
                self.unexplained.append(unexplained_change(image, following, flow))
                return

    @property
    def is_burst(self) -> bool:
        """Whether the chunk is as short as a burst."""
        return 0 < self.num_frames <= MAX_BURST_FRAMES

    @property
    def flow_fails(self) -> bool:
        """Whether objects move too far between most frames for the optical flow to follow them."""
        return median(self.unexplained or [0.0]) > _MAX_UNEXPLAINED

    @property
    def is_stills(self) -> bool:
        """Whether each frame must be segmented on its own. In a burst that costs little, so it is always done."""
        return self.is_burst or self.flow_fails


def unexplained_change(image: Image, following: Image, flow: Float[Tensor, "2 h w"]) -> float:
    """Return the area that differs between two frames after warping by ``flow``, as a fraction of that before."""
    image = downscale(image, _SIDE_PX)
    following = match_exposure(downscale(following, _SIDE_PX), image)
    small_flow = resize_flow(flow.float().cpu(), (image.shape[0], image.shape[1]), "area")
    warped = warp(as_tensor(following)[None].float(), small_flow[None])[0].to(torch.uint8).permute(1, 2, 0)
    return _changed_area(image, warped.contiguous().numpy()) / (_changed_area(image, following) + _NOISE_FRACTION)


def _changed_area(first: Image, second: Image) -> float:
    """Return the fraction of the frame that changed. Erosion leaves out occlusion boundaries, rain and ripples."""
    return float((cv2.erode(difference(first, second), np.ones((3, 3), np.uint8)) > VISIBLE_CHANGE).mean())
