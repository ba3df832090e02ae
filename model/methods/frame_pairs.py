"""Augmentation of frame pairs for AMD and IMAS: random crops and colour jitter.

Batches hold all first frames, then all second ones; both frames of a pair get the same augmentation.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

import torch
from jaxtyping import Float, Num, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.methods.base import MethodConfig
from model.types import FramePair

ZOOM = (384 / 392, 400 / 392)
"""Released code of both: frames are 384 to 400 high in training and 392 otherwise, which is ``image_size`` here."""

MIN_SIDE = 32  # leaves 4x4 features

COLOUR_CHANGES = ((-32.0, 32.0, 0.0), (0.5, 1.5, 1.0), (0.5, 1.5, 1.0), (-0.6, 0.6, 0.0))
"""Minimum, maximum and neutral value of brightness (added to 0..255), contrast and saturation (factors) and hue (sixths
of the circle), from RCF's released code."""


@dataclass(frozen=True, kw_only=True)
class FramePairConfig(MethodConfig):
    """Settings that AMD and IMAS have in common. Defaults are those of the released code."""

    image_size: tuple[int, int] = (392, 697)
    """Rows and columns that frames are resized to, regardless of their aspect ratio."""
    crop_size: tuple[int, int] = (384, 384)
    """Rows and columns of the random training crop."""
    width_divisor: Literal[1, 2, 4, 8, 16] = 1
    """Divides the channel counts of the segmentation network; published weights need 1."""

    def __post_init__(self) -> None:
        if self.num_segments < 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2 or more, foreground and background")
        if min(*self.image_size, *self.crop_size) < MIN_SIDE:
            raise InputError(
                f"image_size={self.image_size}, crop_size={self.crop_size}: expected sides of {MIN_SIDE} or more"
            )


def stack_frames(pair: FramePair, size: tuple[int, int]) -> UInt8[Tensor, "2 3 h w"]:
    """Return both frames, resized bilinearly without antialiasing, as the released code of both does."""
    frames = [pair.image, pair.later_image]
    resized = [F.interpolate(frame[None].float(), size, mode="bilinear") for frame in frames]
    return torch.cat(resized).round().to(torch.uint8)


def random_windows(num_pairs: int, image_size: tuple[int, int], crop_size: tuple[int, int]) -> Float[Tensor, "n 2 3"]:
    """Draw a random crop for each pair, as an affine matrix for ``crop``."""
    zoom = torch.empty(num_pairs, 1).uniform_(*ZOOM)
    sizes = torch.tensor([crop_size[1] / image_size[1], crop_size[0] / image_size[0]])
    extents = (sizes / zoom).clamp_max(1)  # fractions of width and height
    centres = (1 - extents) * torch.empty(num_pairs, 2).uniform_(-1, 1)
    return torch.cat([torch.diag_embed(extents), centres[..., None]], dim=-1).repeat(2, 1, 1)


def crop(
    maps: Float[Tensor, "n c H W"], windows: Float[Tensor, "n 2 3"], size: tuple[int, int]
) -> Float[Tensor, "n c h w"]:
    """Crop ``windows`` out of the maps and resize them bilinearly."""
    grid = F.affine_grid(windows.to(maps.device), [*maps.shape[:2], *size], align_corners=False)
    return F.grid_sample(maps, grid, padding_mode="border", align_corners=False)


def crop_pairs(
    pairs: Num[Tensor, "b 2 c H W"], windows: Float[Tensor, "n 2 3"], size: tuple[int, int]
) -> Float[Tensor, "n c h w"]:
    """Crop both frames of each pair; return all first frames, then all second ones."""
    return torch.cat(
        [crop(maps.float(), each, size) for maps, each in zip(pairs.unbind(1), windows.chunk(2), strict=True)]
    )


def vary_colours(images: Float[Tensor, "n 3 h w"]) -> Float[Tensor, "n 3 h w"]:
    """Apply colour jitter to RGB images in 0..255; each kind of change has probability 0.5 per pair."""
    num_pairs = len(images) // 2
    least, most, none = torch.tensor(COLOUR_CHANGES).T[..., None]
    drawn = torch.where(torch.rand(4, num_pairs) < 0.5, least + (most - least) * torch.rand(4, num_pairs), none)
    brightness, contrast, saturation, hue = drawn.repeat(1, 2).to(images.device)[..., None, None, None]
    contrast_last = (torch.rand(num_pairs) < 0.5).repeat(2).to(images.device)[:, None, None, None]
    images = (images + brightness).clamp(0, 255)
    images = (images * contrast.where(~contrast_last, 1.0)).clamp(0, 255)
    images = _turn_hue(images, saturation, hue)
    return (images * contrast.where(contrast_last, 1.0)).clamp(0, 255)


def _turn_hue(
    images: Float[Tensor, "n 3 h w"], saturation: Float[Tensor, "n 1 1 1"], turn: Float[Tensor, "n 1 1 1"]
) -> Float[Tensor, "n 3 h w"]:
    """Multiply the saturation and add to the hue, which runs from 0 to 6, of hexagonal HSV."""
    value, largest = images.max(1, keepdim=True)
    chroma = value - images.amin(1, keepdim=True)
    red, green, blue = images.split(1, dim=1)
    differences = torch.cat([green - blue, blue - red, red - green], dim=1).gather(1, largest)
    hue = 2 * largest + differences / chroma.clamp_min(1e-6) + turn
    place = (torch.tensor([5.0, 3, 1], device=images.device)[:, None, None] + hue) % 6
    return value - (saturation * chroma).minimum(value) * place.minimum(4 - place).clamp(0, 1)
