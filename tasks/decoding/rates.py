"""The frame rate of footage that states none."""

from __future__ import annotations

from tasks.base.limits import DecodeLimits

IMAGE_FRAME_RATE = 24.0
"""The rate of DAVIS (Perazzi et al., CVPR 2016, section 3)."""


def image_frame_rate(limits: DecodeLimits) -> float:
    """Return the rate at which a sequence of images plays."""
    return limits.frame_rate or IMAGE_FRAME_RATE
