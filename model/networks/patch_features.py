"""Patch features from a frozen self-supervised vision transformer: the last block's normalised tokens, as a map.

Any ViT that timm can build works; DINO and DINOv2 are available by name (``gwm weights``).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import timm  # noqa: F401  (before its submodules, or two threads that import different ones deadlock)
import torch
from jaxtyping import Float, Num
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import WeightsError
from model.images import IMAGENET_MEAN, IMAGENET_STD
from model.networks.pretrained import build_vit
from model.weights import fit_state_dict

_MIN_PATCHES = 2  # per side


class PatchFeatures(nn.Module):
    """A vision transformer that returns a feature for every patch of an image; it is never trained."""

    mean: Tensor
    std: Tensor

    def __init__(self, vit: VisionTransformer) -> None:
        """``vit`` is a timm model with its weights loaded."""
        super().__init__()
        self.vit = vit.eval().requires_grad_(False)
        self.patch_size = int(vit.patch_embed.patch_size[0])
        self.num_channels = int(vit.embed_dim)
        self.register_buffer("mean", torch.tensor(IMAGENET_MEAN).view(3, 1, 1), persistent=False)
        self.register_buffer("std", torch.tensor(IMAGENET_STD).view(3, 1, 1), persistent=False)

    @classmethod
    def from_state(cls, state: Mapping[str, Tensor], source: str) -> PatchFeatures:
        """Build the transformer from a state dict with timm's names. Raises WeightsError if it is not a ViT's."""
        if not {"patch_embed.proj.weight", "pos_embed"} <= set(state):
            raise WeightsError(f"{source} is not a vision transformer: expected one such as DINO or DINOv2")
        with torch.device("meta"):  # a random initialisation would take a second
            vit = build_vit(state)
        fit_state_dict(vit.to_empty(device="cpu"), dict(state), source)
        return cls(vit)

    def grid(self, height: int, width: int, num_cells: int) -> tuple[int, int]:
        """Return the rows and columns of a grid of about ``num_cells`` patches with the frame's aspect ratio."""
        scale = (num_cells / (height * width)) ** 0.5
        return max(_MIN_PATCHES, round(height * scale)), max(_MIN_PATCHES, round(width * scale))

    @torch.no_grad()
    def forward(self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int]) -> Float[Tensor, "b c h w"]:
        """Return the features of RGB images in 0..255, resized so that ``grid`` (rows, columns) patches cover them."""
        tokens = self.vit.forward_features(self._input(images, grid))[:, self.vit.num_prefix_tokens :]
        return tokens.mT.unflatten(2, grid)

    @torch.no_grad()
    def tokens(
        self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int], blocks: Sequence[int]
    ) -> Float[Tensor, "b h w c"]:
        """Like ``forward``, but concatenate the normalised tokens of ``blocks``, counted from 1, with channels last."""
        taps = self.vit.forward_intermediates(
            self._input(images, grid),
            indices=[block - 1 for block in blocks],
            norm=True,
            stop_early=True,
            output_fmt="NLC",
            intermediates_only=True,
        )
        return torch.cat(list(taps), 2).unflatten(1, grid)

    def _input(self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int]) -> Float[Tensor, "b 3 h w"]:
        size = (grid[0] * self.patch_size, grid[1] * self.patch_size)
        shown = F.interpolate(images.float(), size=size, mode="bilinear", antialias=True, align_corners=False)
        return (shown - self.mean) / self.std
