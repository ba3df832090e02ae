"""The head of GWM's MaskFormer: a pixel decoder, and K learned queries that each become the kernel of one mask.

The pixel decoder follows the released "BigPixelDecoder": every convolution but the last has no bias and is followed by
group norm and ReLU, and the norm behind the deepest level is the same module as the four of the mask branch. The query
decoder is DETR's (Carion et al., ECCV 2020) in its post-norm form, without an encoder, as MaskFormer configures it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Literal

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

NUM_GROUPS = 32  # of every group norm (released configuration)
POSITION_TEMPERATURE = 10_000  # DETR's sine encoding
_POSITION_EPSILON = 1e-6  # likewise, where coordinates are normalised

MaskBranch = Literal["released", "clean", "none"]


def caffe2_xavier(layer: nn.Conv2d) -> nn.Conv2d:
    """Draw the weights of a convolution from U(-sqrt(3 / fan_in), sqrt(3 / fan_in)), biases 0, as caffe2 does."""
    nn.init.kaiming_uniform_(layer.weight, a=1)
    if layer.bias is not None:
        nn.init.zeros_(layer.bias)
    return layer


class NormedConvolution(nn.Module):
    """Same-padded convolution without bias, followed by group norm."""

    def __init__(self, in_channels: int, out_channels: int, kernel_size: int) -> None:
        super().__init__()
        padding = kernel_size // 2
        self.convolution = caffe2_xavier(nn.Conv2d(in_channels, out_channels, kernel_size, padding=padding, bias=False))
        self.norm = nn.GroupNorm(NUM_GROUPS, out_channels)

    def forward(self, x: Float[Tensor, "b i h w"]) -> Float[Tensor, "b o h w"]:
        """Return normalised features, without an activation."""
        return self.norm(self.convolution(x))


class PixelDecoder(nn.Module):
    """Feature pyramid over the levels of a backbone, and a mask branch on top of its finest level.

    ``in_channels`` are the widths of the backbone's levels, finest first. ``channels`` is a multiple of 32.
    mask_branch:
        released: twice up by nearest neighbour, each time followed by a 1x1 convolution **with padding 1**. That adds a
            ring of zeros at both scales, which is how 31x55 keys of a 128x224 image become 130x226 mask features.
        clean: ours, with the same parameters: bilinear upsampling and no padding of 1x1 convolutions, 124x220.
        none: the released "BasePixelDecoder" of the Swin and ResNet configurations: one 3x3 convolution.
    """

    def __init__(self, *, in_channels: Sequence[int], channels: int, mask_branch: MaskBranch = "released") -> None:
        super().__init__()
        *finer, deepest = in_channels
        self.mask_branch = mask_branch
        self.laterals = nn.ModuleList(NormedConvolution(width, channels, 1) for width in finer)
        self.outputs = nn.ModuleList(NormedConvolution(channels, channels, 3) for _ in finer)
        self.deepest = caffe2_xavier(nn.Conv2d(deepest, channels, 3, padding=1, bias=False))
        self.shared_norm = nn.GroupNorm(NUM_GROUPS, channels)
        # The released code intends caffe2's initialisation for the mask branch too, but a name check skips it, so
        # torch's default stays.
        num_doublings = 0 if mask_branch == "none" else 2
        ring = 1 if mask_branch == "released" else 0
        self.before = nn.ModuleList(
            nn.Conv2d(channels, channels, 3, padding=1, bias=False) for _ in range(num_doublings)
        )
        self.after = nn.ModuleList(
            nn.Conv2d(channels, channels, 1, padding=ring, bias=False) for _ in range(num_doublings)
        )
        self.mask_features = nn.Conv2d(channels, channels, 3, padding=1)
        if mask_branch == "none":
            caffe2_xavier(self.mask_features)

    def forward(self, levels: Sequence[Float[Tensor, "b _ _ _"]]) -> Float[Tensor, "b c h w"]:
        """Return mask features of the backbone's levels, which come finest first."""
        y = F.relu(self.shared_norm(self.deepest(levels[-1])))
        for level, lateral, output in reversed(list(zip(levels[:-1], self.laterals, self.outputs, strict=True))):
            across = lateral(level)
            y = F.relu(output(across + F.interpolate(y, size=across.shape[-2:], mode="nearest")))
        for before, after in zip(self.before, self.after, strict=True):
            y = self._double(F.relu(self.shared_norm(before(y))))
            y = F.relu(self.shared_norm(after(y)))
        return self.mask_features(y)

    def _double(self, y: Float[Tensor, "b c h w"]) -> Float[Tensor, "b c H W"]:
        if self.mask_branch == "clean":
            return F.interpolate(y, scale_factor=2, mode="bilinear", align_corners=False)
        return F.interpolate(y, scale_factor=2, mode="nearest")


def sine_positions(
    height: int, width: int, channels: int, *, device: torch.device | None = None
) -> Float[Tensor, "1 c h w"]:
    """Return DETR's sine encoding of rows (first half of the channels) and columns (second half).

    Coordinates count from 1 and are scaled to (0, 2 pi]. Channels 2i and 2i + 1 of a half with N channels are sine and
    cosine of the coordinate over T ** (2i / N).
    """
    half = channels // 2
    divisor = POSITION_TEMPERATURE ** (2 * (torch.arange(half, device=device) // 2) / half)

    def encode(count: int) -> Float[Tensor, "n half"]:
        counted = torch.arange(1, count + 1, device=device, dtype=torch.float32)
        angles = (counted / (count + _POSITION_EPSILON) * 2 * math.pi)[:, None] / divisor
        return torch.stack([angles[:, 0::2].sin(), angles[:, 1::2].cos()], dim=2).flatten(1)

    rows = encode(height).T[:, :, None].expand(half, height, width)
    columns = encode(width).T[:, None, :].expand(half, height, width)
    return torch.cat([rows, columns])[None]


class QueryDecoderLayer(nn.Module):
    """Self-attention among the queries, cross-attention to the image, feed-forward; each is added and normalised."""

    def __init__(self, *, channels: int, num_heads: int, feedforward_channels: int, dropout: float) -> None:
        super().__init__()
        self.self_attention = nn.MultiheadAttention(channels, num_heads, dropout=dropout, batch_first=True)
        self.cross_attention = nn.MultiheadAttention(channels, num_heads, dropout=dropout, batch_first=True)
        self.feedforward = nn.Sequential(
            nn.Linear(channels, feedforward_channels),
            nn.ReLU(),
            nn.Dropout(dropout),
            nn.Linear(feedforward_channels, channels),
        )
        self.self_norm = nn.LayerNorm(channels)
        self.cross_norm = nn.LayerNorm(channels)
        self.feedforward_norm = nn.LayerNorm(channels)
        self.dropout = nn.Dropout(dropout)

    def forward(
        self,
        content: Float[Tensor, "b k c"],
        queries: Float[Tensor, "b k c"],
        memory: Float[Tensor, "b n c"],
        positions: Float[Tensor, "1 n c"],
    ) -> Float[Tensor, "b k c"]:
        """Return the updated content; query and position embeddings are added to queries and keys, not to values."""
        placed = content + queries
        attended, _ = self.self_attention(placed, placed, content, need_weights=False)
        content = self.self_norm(content + self.dropout(attended))
        attended, _ = self.cross_attention(content + queries, memory + positions, memory, need_weights=False)
        content = self.cross_norm(content + self.dropout(attended))
        return self.feedforward_norm(content + self.dropout(self.feedforward(content)))


class QueryDecoder(nn.Module):
    """Turns the deepest level of a backbone into K kernels and applies them to the mask features.

    ``channels`` is the width of queries and mask features: a multiple of 4 and of ``num_heads``.
    """

    def __init__(
        self,
        *,
        in_channels: int,
        num_segments: int,
        channels: int,
        num_layers: int,
        num_heads: int,
        feedforward_channels: int,
        dropout: float,
    ) -> None:
        super().__init__()
        self.input_projection = caffe2_xavier(nn.Conv2d(in_channels, channels, 1))
        self.queries = nn.Embedding(num_segments, channels)
        self.layers = nn.ModuleList(
            QueryDecoderLayer(
                channels=channels, num_heads=num_heads, feedforward_channels=feedforward_channels, dropout=dropout
            )
            for _ in range(num_layers)
        )
        self.norm = nn.LayerNorm(channels)
        for parameter in self.layers.parameters():
            if parameter.ndim > 1:
                nn.init.xavier_uniform_(parameter)  # DETR; torch's default elsewhere
        self.mask_embedding = nn.Sequential(
            *(nn.Linear(channels, channels), nn.ReLU()),
            *(nn.Linear(channels, channels), nn.ReLU()),
            nn.Linear(channels, channels),
        )

    def forward(
        self, deepest: Float[Tensor, "b i hd wd"], mask_features: Float[Tensor, "b c h w"]
    ) -> Float[Tensor, "b k h w"]:
        """Return mask logits at the resolution of the mask features."""
        return torch.einsum("bkc,bchw->bkhw", self._kernels(deepest), mask_features)

    def _kernels(self, deepest: Float[Tensor, "b i h w"]) -> Float[Tensor, "b k c"]:
        projected = self.input_projection(deepest)
        batch, channels, height, width = projected.shape
        positions = sine_positions(height, width, channels, device=deepest.device).flatten(2).mT  # (1, hw, c)
        memory = projected.flatten(2).mT  # (b, hw, c)
        queries = self.queries.weight.expand(batch, -1, -1)
        content = torch.zeros_like(queries)
        for layer in self.layers:
            content = layer(content, queries, memory, positions)
        return self.mask_embedding(self.norm(content))
