"""Inference of DINO's and DINOv2's vision transformer, with timm's parameter names and results.

Importing timm also imports torchvision and torch's compiler, which takes as long as segmenting a second of video.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Mapping, Sequence

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import WeightsError
from model.images import Normalisation
from model.weights import fit_state_dict

HEAD_CHANNELS = 64  # of every published DINO model: ViT-S has 384 channels and 6 heads, ViT-B 768 and 12

_NORM_EPSILON = 1e-6


class FrozenVit(nn.Module):
    """A transformer of the sizes that ``state`` has. Its weights are undefined until a state is loaded."""

    def __init__(self, state: Mapping[str, Tensor]) -> None:
        super().__init__()
        self.channels, _, self.patch_size, _ = state["patch_embed.proj.weight"].shape
        channels = self.channels
        num_positions = state["pos_embed"].shape[1]
        self._side = math.isqrt(num_positions)  # of the grid; one more position may be the class token's
        depth = 1 + max(int(name.split(".")[1]) for name in state if name.startswith("blocks."))
        self.cls_token = _tokens(1, channels)
        self.reg_token = _tokens(state["reg_token"].shape[1], channels) if "reg_token" in state else None
        self._num_prefix = 1 if self.reg_token is None else 1 + self.reg_token.shape[1]
        self.pos_embed = _tokens(self._side**2 + self._num_prefix * (num_positions > self._side**2), channels)
        self.patch_embed = nn.ModuleDict({"proj": _Convolution(3, channels, self.patch_size, self.patch_size)})
        self.blocks = nn.ModuleList(_Block(channels, "blocks.0.ls1.gamma" in state) for _ in range(depth))
        self.norm = nn.LayerNorm(channels, _NORM_EPSILON)

    def forward(self, images: Float[Tensor, "b 3 H W"], blocks: Sequence[int]) -> Float[Tensor, "b h w c"]:
        """Return the concatenated, normalised patch tokens of ``blocks``, which count from 1 and ascend."""
        return self.all_tokens(images, blocks)[1]

    def all_tokens(
        self, images: Float[Tensor, "b 3 H W"], blocks: Sequence[int]
    ) -> tuple[Float[Tensor, "b d"], Float[Tensor, "b h w c"]]:
        """Return the class token of the last of ``blocks``, and the result of ``forward``."""
        patches = self.patch_embed["proj"](images)
        num_cells = self._side**2
        grid = [int(side) for side in patches.shape[2:]]
        positions = self.pos_embed[:, -num_cells:].unflatten(1, (self._side, self._side)).permute(0, 3, 1, 2)
        patches = patches + F.interpolate(positions, grid, mode="bicubic", antialias=True)
        prefix = self.cls_token if self.reg_token is None else torch.cat([self.cls_token, self.reg_token], 1)
        prefix = prefix + self.pos_embed[:, :-num_cells] if self.pos_embed.shape[1] > num_cells else prefix
        tokens = torch.cat([prefix.expand(images.shape[0], -1, -1), patches.flatten(2).transpose(1, 2)], 1)
        found = []
        for number, block in enumerate(self.blocks[: blocks[-1]], start=1):
            tokens = block(tokens)
            if number in blocks:
                found.append(self.norm(tokens[:, self._num_prefix :]))
        return self.norm(tokens[:, 0]), torch.cat(found, 2).unflatten(1, grid)


class _Linear(nn.Linear):
    def reset_parameters(self) -> None:
        """Skip the random initialisation, which is slow and would change the random numbers of a seeded training."""


class _Convolution(nn.Conv2d):
    def reset_parameters(self) -> None:
        """Skip the random initialisation."""


class _Block(nn.Module):
    def __init__(self, channels: int, has_layer_scale: bool) -> None:
        super().__init__()
        self._num_heads = max(1, channels // HEAD_CHANNELS)
        wide = 4 * channels
        self.norm1, self.norm2 = (nn.LayerNorm(channels, _NORM_EPSILON) for _ in range(2))
        self.attn = nn.ModuleDict({"qkv": _Linear(channels, 3 * channels), "proj": _Linear(channels, channels)})
        self.mlp = nn.Sequential(OrderedDict(fc1=_Linear(channels, wide), act=nn.GELU(), fc2=_Linear(wide, channels)))
        self.ls1, self.ls2 = (
            nn.ParameterDict({"gamma": torch.empty(channels)} if has_layer_scale else {}) for _ in range(2)
        )

    def forward(self, tokens: Float[Tensor, "b n c"]) -> Float[Tensor, "b n c"]:
        heads = self.attn["qkv"](self.norm1(tokens)).unflatten(2, (3, self._num_heads, -1)).permute(2, 0, 3, 1, 4)
        attended = F.scaled_dot_product_attention(*heads.unbind()).transpose(1, 2).flatten(2)
        tokens = tokens + self.attn["proj"](attended) * self.ls1.get("gamma", 1)
        return tokens + self.mlp(self.norm2(tokens)) * self.ls2.get("gamma", 1)


def _tokens(count: int, channels: int) -> nn.Parameter:
    return nn.Parameter(torch.empty(1, count, channels))


_MIN_PATCHES = 2  # per side


class PatchFeatures(nn.Module):
    """A vision transformer that returns a feature for every patch of an image; it is never trained.

    The features are the last block's normalised tokens. Any plain ViT with timm's names works; DINO and DINOv2 are
    available by name (``gwm weights``).
    """

    def __init__(self, vit: nn.Module) -> None:
        """``vit`` has its weights loaded. Those of a timm model are copied."""
        super().__init__()
        own = vit if isinstance(vit, FrozenVit) else self.from_state(vit.state_dict(), type(vit).__name__).vit
        self.vit: FrozenVit = own.eval().requires_grad_(False)
        self.patch_size = own.patch_size
        self.num_channels = own.channels
        self._normalise = Normalisation()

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

    @torch.no_grad()
    def embed(self, crops: Num[Tensor, "b 3 H W"]) -> Float[Tensor, "b d"]:
        """Describe the object in the middle of each crop by the class token and by the mean of the central patches."""
        images = self._normalise(crops.to(self.vit.cls_token.device).float())
        whole, patches = self.vit.all_tokens(images, [len(self.vit.blocks)])
        margin = max(1, patches.shape[1] // 4)
        middle = patches[:, margin:-margin, margin:-margin].mean((1, 2))
        return torch.cat([F.normalize(whole, dim=1), F.normalize(middle, dim=1)], 1)

    def _input(self, images: Num[Tensor, "b 3 H W"], grid: tuple[int, int]) -> Float[Tensor, "b 3 h w"]:
        size = (grid[0] * self.patch_size, grid[1] * self.patch_size)
        shown = F.interpolate(images.float(), size=size, mode="bilinear", antialias=True, align_corners=False)
        return self._normalise(shown)
