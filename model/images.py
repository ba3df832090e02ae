"""Resizing of images and optical flow, and the ImageNet normalisation that pretrained networks expect."""

from __future__ import annotations

from typing import Literal

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

IMAGENET_MEAN = (123.675, 116.28, 103.53)  # RGB, 0..255; GWM's released configuration
IMAGENET_STD = (58.395, 57.12, 57.375)


class Normalisation(nn.Module):
    """Normalises RGB images in 0..255 by ImageNet's statistics. It adds nothing to a state dict."""

    mean: Tensor
    std: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("mean", torch.tensor(IMAGENET_MEAN).view(3, 1, 1), persistent=False)
        self.register_buffer("std", torch.tensor(IMAGENET_STD).view(3, 1, 1), persistent=False)

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> Float[Tensor, "b 3 h w"]:
        """Return the normalised images."""
        return (images - self.mean) / self.std


def similar_size(height: int, width: int, like: tuple[int, int], multiple: int = 32) -> tuple[int, int]:
    """Return a size with the aspect ratio of ``height`` x ``width`` and about as many pixels as ``like``.

    Both sides are multiples of ``multiple``; the default suits a network that downsamples five times.
    """
    scale = (like[0] * like[1] / (height * width)) ** 0.5
    rows, columns = (max(multiple, multiple * round(side * scale / multiple)) for side in (height, width))
    return rows, columns


def resize_image(images: Float[Tensor, "b 3 H W"], size: tuple[int, int]) -> Float[Tensor, "b 3 h w"]:
    """Resize as the released code does: bicubic, align_corners False, **no antialiasing**, clipped to 0..255."""
    if images.shape[-2:] == size:
        return images
    return F.interpolate(images, size=size, mode="bicubic", align_corners=False).clamp(0, 255)


def resize_flow(
    flow: Float[Tensor, "2 H W"], size: tuple[int, int], mode: Literal["nearest", "area"]
) -> Float[Tensor, "2 h w"]:
    """Resize flow and scale its vectors with the grid: twice the columns, twice the horizontal displacement."""
    height, width = flow.shape[-2:]
    if (height, width) == size:
        return flow
    resized = _area_means(flow, size) if mode == "area" else F.interpolate(flow[None], size=size, mode=mode)[0]
    scale = flow.new_tensor([size[1] / width, size[0] / height])
    return resized * scale[:, None, None]


def _area_means(planes: Float[Tensor, "c H W"], size: tuple[int, int]) -> Float[Tensor, "c h w"]:
    """Compute ``F.adaptive_avg_pool2d`` one axis at a time, with the other as channels, over which torch vectorises."""
    for length in size:
        channels_last = planes[:, :, None].permute(0, 3, 1, 2)
        planes = F.adaptive_avg_pool2d(channels_last, (length, 1))[..., 0].contiguous()
    return planes
