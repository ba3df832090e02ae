"""Patch features from a frozen self-supervised vision transformer: the last block's normalised tokens, as a map.

Any plain ViT with timm's names works; DINO and DINOv2 are available by name (``gwm weights``).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import WeightsError
from model.images import IMAGENET_MEAN, IMAGENET_STD
from model.networks.frozen_vit import FrozenVit
from model.weights import fit_state_dict

_MIN_PATCHES = 2  # per side


class PatchFeatures(nn.Module):
    """A vision transformer that returns a feature for every patch of an image; it is never trained."""

    mean: Tensor
    std: Tensor

    def __init__(self, vit: nn.Module) -> None:
        """``vit`` has its weights loaded. Those of a timm model are copied."""
        super().__init__()
        own = vit if isinstance(vit, FrozenVit) else self.from_state(vit.state_dict(), type(vit).__name__).vit
        self.vit: FrozenVit = own.eval().requires_grad_(False)
        self.patch_size = own.patch_size
        self.num_channels = own.channels
        self.register_buffer("mean", torch.tensor(IMAGENET_MEAN).view(3, 1, 1), persistent=False)
        self.register_buffer("std", torch.tensor(IMAGENET_STD).view(3, 1, 1), persistent=False)

    @classmethod
    def from_state(cls, state: Mapping[str, Tensor], source: str) -> PatchFeatures:
        """Build the transformer from a state dict with timm's names. Raises WeightsError if it is not a ViT's."""
        if not {"patch_embed.proj.weight", "pos_embed"} <= set(state):
            raise WeightsError(f"{source} is not a vision transformer: expected one such as DINO or DINOv2")
        fit_state_dict(vit := FrozenVit(state), state, source)
        return cls(vit)

    def grid(self, height: int, width: int, num_cells: int) -> tuple[int, int]:
        """Return the rows and columns of a grid of about ``num_cells`` patches with the frame's aspect ratio."""
        scale = (num_cells / (height * width)) ** 0.5
        return max(_MIN_PATCHES, round(height * scale)), max(_MIN_PATCHES, round(width * scale))

    @torch.no_grad()
    def forward(self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int]) -> Float[Tensor, "b c h w"]:
        """Return the features of RGB images in 0..255, resized so that ``grid`` (rows, columns) patches cover them."""
        return self.vit(self._input(images, grid), [len(self.vit.blocks)]).movedim(-1, 1)

    @torch.no_grad()
    def tokens(
        self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int], blocks: Sequence[int]
    ) -> Float[Tensor, "b h w c"]:
        """Like ``forward``, but concatenate the normalised tokens of ``blocks``, counted from 1, with channels last."""
        return self.vit(self._input(images, grid), blocks)

    def _input(self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int]) -> Float[Tensor, "b 3 h w"]:
        size = (grid[0] * self.patch_size, grid[1] * self.patch_size)
        shown = F.interpolate(images.float(), size=size, mode="bilinear", antialias=True, align_corners=False)
        return (shown - self.mean) / self.std
