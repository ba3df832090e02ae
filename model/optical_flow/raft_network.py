"""torchvision's RAFT, reordered so that per-frame work is shared by all pairs.

::

    features    per frame: feature encoder, then three pooling steps
    context     per source frame: context encoder, and its contribution to each ConvGRU
    forward     per pair: correlation pyramid -> recurrent updates -> one upsampling

Weights and results are torchvision's, up to rounding. Activations are channels_last, the fastest layout for
convolutions on both CPUs and GPUs.

torchvision builds the correlation pyramid by pooling the all-pairs volume three times. Pooling is linear, so
correlating with pooled features gives the same values, and pooled features are per frame and far smaller. The volume
(220 MB per pair at 480x854) is written to the same buffer for every pair.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torchvision.models.optical_flow import RAFT
from torchvision.models.optical_flow._utils import make_coords_grid
from torchvision.models.optical_flow.raft import ConvGRU, UpdateBlock


class ContextTerms(NamedTuple):
    """What the context of a frame adds to the gates and to the candidate of one recurrent unit."""

    gates: Float[Tensor, "n d2 h w"]
    candidate: Float[Tensor, "n d h w"]


class _RecurrentUnit(nn.Module):
    """A ConvGRU whose weights are split by input: hidden state and motion in one part, context in the other."""

    def __init__(self, unit: ConvGRU, hidden_size: int, context_size: int) -> None:
        super().__init__()
        trained = (unit.convz, unit.convr, unit.convq)
        biases = torch.cat([layer.bias for layer in trained])
        parts = [_by_input(layer, hidden_size, context_size) for layer in trained]
        changing, context = zip(*parts, strict=True)
        padding = unit.convz.padding
        self.gates = _convolution(torch.cat(changing[:2]), None, padding)
        self.candidate = _convolution(changing[2], None, padding)
        self.context = _convolution(torch.cat(context), biases, padding)
        self._hidden_size = hidden_size

    def terms(self, context: Float[Tensor, "n c h w"]) -> ContextTerms:
        both = self.context(context)
        gates, candidate = both.split([2 * self._hidden_size, self._hidden_size], dim=1)
        layout = torch.channels_last
        return ContextTerms(gates.contiguous(memory_format=layout), candidate.contiguous(memory_format=layout))

    def forward(
        self, hidden: Float[Tensor, "n d h w"], inputs: Float[Tensor, "n e h w"], terms: ContextTerms
    ) -> Float[Tensor, "n d h w"]:
        """Return the next hidden state. ``inputs`` is (scratch, motion); its scratch channels are overwritten."""
        place = inputs[:, : self._hidden_size]
        place.copy_(hidden)
        update, reset = self.gates(inputs).add_(terms.gates).sigmoid_().chunk(2, dim=1)
        torch.mul(reset, hidden, out=place)
        candidate = self.candidate(inputs).add_(terms.candidate).tanh_()
        return torch.lerp(hidden, candidate, update)


class UpdateOperator(nn.Module):
    """torchvision's update block without the context, which ``context_terms`` prepares.

    torchvision's block convolves (hidden state, context, motion) in every update, though the context never changes. A
    convolution is linear in its input channels, so the context's part is computed once per frame and added::

        conv([hidden, context, motion]) = conv_1([hidden, motion]) + conv_2(context) + bias
                                           every update               once per frame

    The two gates of a recurrent unit read the same input, so they are one convolution.
    """

    def __init__(self, block: UpdateBlock, context_size: int) -> None:
        super().__init__()
        recurrent = block.recurrent_block
        self.hidden_size = int(block.hidden_state_size)
        self.motion_encoder = block.motion_encoder
        # a 1x1 convolution, which torch runs faster as a linear layer
        self.read_correlation = _as_linear(block.motion_encoder.convcorr1[0])
        # raft-small has one unit; its second is a pass-through function
        units = [unit for unit in (recurrent.convgru1, recurrent.convgru2) if isinstance(unit, ConvGRU)]
        self.units: Sequence[_RecurrentUnit] = nn.ModuleList(  # type: ignore[assignment]
            _RecurrentUnit(unit, self.hidden_size, context_size) for unit in units
        )
        self.flow_head = block.flow_head

    def context_terms(self, context: Float[Tensor, "n c h w"]) -> tuple[ContextTerms, ...]:
        """Return what the context adds to every update, for each recurrent unit."""
        return tuple(unit.terms(context) for unit in self.units)

    def forward(
        self,
        hidden: Float[Tensor, "n d h w"],
        terms: tuple[ContextTerms, ...],
        correlation: Float[Tensor, "n h w k"],
        flow: Float[Tensor, "n 2 h w"],
    ) -> tuple[Float[Tensor, "n d h w"], Float[Tensor, "n 2 h w"]]:
        """Return the next hidden state and what to add to ``flow``, which is in units of 8 px."""
        encoder = self.motion_encoder
        seen = encoder.convcorr2(self.read_correlation(correlation).relu_().permute(0, 3, 1, 2))
        moved = encoder.convflow2(encoder.convflow1(flow))
        motion = encoder.conv(torch.cat([seen, moved], dim=1))
        inputs = torch.cat([hidden, motion, flow], dim=1)
        for unit, term in zip(self.units, terms, strict=True):
            hidden = unit(hidden, inputs, term)
        return hidden, self.flow_head(hidden)


def _by_input(layer: nn.Conv2d, hidden_size: int, context_size: int) -> tuple[Tensor, Tensor]:
    """Split a weight by its inputs (hidden, context, motion) into (hidden and motion, context)."""
    hidden, context, motion = layer.weight.split(
        [hidden_size, context_size, layer.in_channels - hidden_size - context_size], dim=1
    )
    return torch.cat([hidden, motion], dim=1), context


def _convolution(weight: Tensor, bias: Tensor | None, padding: tuple[int, int]) -> nn.Conv2d:
    outputs, inputs, rows, columns = weight.shape
    layer = nn.Conv2d(inputs, outputs, (rows, columns), padding=padding, bias=bias is not None)
    layer.weight = nn.Parameter(weight.detach().clone())
    if bias is not None:
        layer.bias = nn.Parameter(bias.detach().clone())
    return layer


def _as_linear(layer: nn.Conv2d) -> nn.Linear:
    assert layer.bias is not None
    linear = nn.Linear(layer.in_channels, layer.out_channels)
    linear.weight = nn.Parameter(layer.weight.detach().flatten(1).clone())
    linear.bias = nn.Parameter(layer.bias.detach().clone())
    return linear


_STRIP_ROWS = 8  # 2, 4 and 8 are equally fast and precise

FACTOR = 8  # output stride of both encoders


@dataclass(frozen=True, kw_only=True, eq=False)
class SourceContext:
    """Context of a source frame: the initial hidden state of the ConvGRUs, and the constant terms of their inputs."""

    hidden: Float[Tensor, "1 d h w"]
    terms: tuple[ContextTerms, ...]


class RaftNetwork(nn.Module):
    """RAFT for inference. It takes over the modules of a torchvision network and modifies them in place."""

    def __init__(self, network: RAFT, dtype: torch.dtype) -> None:
        """Use ``dtype`` for weights and activations; correlation and coordinates are always float32."""
        super().__init__()
        width = network.update_block.hidden_state_size
        network.eval()
        _arrange_norms(network.feature_encoder)
        _arrange_norms(network.context_encoder)
        self.feature_encoder = network.feature_encoder
        self.context_encoder = network.context_encoder
        self.update = UpdateOperator(network.update_block, network.context_encoder.output_dim - width)
        self.mask_predictor = network.mask_predictor  # None in raft-small, which upsamples bilinearly
        self.to(dtype).to(memory_format=torch.channels_last).requires_grad_(False)
        self._dtype = dtype
        self._pyramid = CorrelationPyramid(network.corr_block.radius)

    def features(self, image: Float[Tensor, "1 3 H W"]) -> tuple[Float[Tensor, "1 c _ _"], ...]:
        """Return the float32 feature pyramid of an image in -1..1 whose sides are multiples of ``FACTOR``."""
        return pooled_features(self.feature_encoder(self._laid_out(image)))

    def context(self, image: Float[Tensor, "1 3 H W"]) -> SourceContext:
        """Return the context for all pairs that start at this image."""
        # The context encoder outputs both the initial hidden state and the context features (paper, section 3.3).
        both = self.context_encoder(self._laid_out(image))
        hidden, context = both.tensor_split([self.update.hidden_size], dim=1)
        return SourceContext(hidden=hidden.tanh(), terms=self.update.context_terms(context.relu()))

    def forward(
        self,
        first: Sequence[tuple[Float[Tensor, "1 c _ _"], ...]],
        second: Sequence[tuple[Float[Tensor, "1 c _ _"], ...]],
        contexts: Sequence[SourceContext],
        num_updates: int,
    ) -> Float[Tensor, "n 2 H W"]:
        """Return displacements in pixels from each first image to its second, after ``num_updates`` updates.

        ``first`` and ``second`` are results of ``features``; ``contexts`` belong to the first images.
        """
        levels = zip(*second, strict=True)
        self._pyramid.build(_joined([features[0] for features in first]), [_joined(level) for level in levels])
        hidden = _joined([context.hidden for context in contexts])
        per_unit = zip(*(context.terms for context in contexts), strict=True)
        terms = tuple(ContextTerms(*(_joined(part) for part in zip(*unit, strict=True))) for unit in per_unit)
        start = make_coords_grid(len(first), *hidden.shape[-2:], device=str(hidden.device))
        start = start.contiguous(memory_format=torch.channels_last)
        position = start
        for _ in range(num_updates):
            correlation = self._pyramid.lookup(position).to(self._dtype)
            hidden, step = self.update(hidden, terms, correlation, (position - start).to(self._dtype))
            position = position + step
        weights = None if self.mask_predictor is None else self.mask_predictor(hidden).float()
        return upsample(position - start, weights)

    def _laid_out(self, image: Tensor) -> Tensor:
        return image.to(self._dtype, memory_format=torch.channels_last)


def upsample(flow: Float[Tensor, "n 2 h w"], weights: Float[Tensor, "n k h w"] | None) -> Float[Tensor, "n 2 H W"]:
    """Upsample flow from the encoders' grid to full resolution, and scale it to pixels.

    With ``weights`` this is RAFT's convex upsampling (paper, section 3.3): each of the FACTOR^2 fine pixels has nine
    logits over the neighbouring coarse pixels. Without them it is bilinear.
    """
    num_pairs, _, height, width = flow.shape
    if weights is None:
        size = (FACTOR * height, FACTOR * width)
        return FACTOR * F.interpolate(flow, size=size, mode="bilinear", align_corners=True)
    softmax = weights.permute(0, 2, 3, 1).reshape(-1, 9, FACTOR**2).softmax(dim=1)  # (n h w, 9, fine)
    around = F.unfold(FACTOR * flow, kernel_size=3, padding=1)  # (n, 2 9, h w)
    around = around.mT.reshape(-1, 2, 9)
    fine = torch.bmm(around, softmax).view(num_pairs, height, width, 2, FACTOR, FACTOR)
    return fine.permute(0, 3, 1, 4, 2, 5).reshape(num_pairs, 2, FACTOR * height, FACTOR * width)


class _InstanceNorm(nn.Module):
    """Instance normalisation of channels_last activations, which torch would copy to another layout and back.

    Group normalisation supports the layout, but on a CPU it sums all pixels sequentially in float32, a relative error
    of 1e-4 at 240x428. So strips of a few rows are normalised first, then corrected to the whole image's statistics.
    """

    def __init__(self, norm: nn.InstanceNorm2d) -> None:
        super().__init__()
        self.num_channels = norm.num_features
        self.eps = norm.eps

    def forward(self, x: Float[Tensor, "n c h w"]) -> Float[Tensor, "n c h w"]:
        if x.dtype != torch.float32 or x.is_cuda:
            return F.group_norm(x, self.num_channels, eps=self.eps)
        num_images, channels, height, width = x.shape
        rows = math.gcd(height, _STRIP_ROWS)
        strips = x.permute(0, 2, 3, 1).reshape(-1, rows, width, channels).permute(0, 3, 1, 2)
        normed, means, scales = torch.native_group_norm(
            strips, None, None, len(strips), channels, rows * width, channels, self.eps
        )
        means, scales = (values.view(num_images, -1, 1, channels) for values in (means, scales))
        mean = means.mean(dim=1, keepdim=True)
        scale = (scales**-2 + (means - mean) ** 2).mean(dim=1, keepdim=True).rsqrt()  # eps is in scales already
        by_strip = normed.permute(0, 2, 3, 1).reshape(num_images, -1, rows * width, channels)
        whole = torch.addcmul((means - mean) * scale, by_strip, scale / scales, out=by_strip)
        return whole.view(num_images, height, width, channels).permute(0, 3, 1, 2)


def _arrange_norms(encoder: nn.Module) -> None:
    """Fold batch norms into the convolutions before them, and replace instance norms, in place."""
    for module in encoder.modules():
        if not isinstance(module, nn.Sequential) or len(module) < 2:
            continue
        convolution = module[0]
        norm = module[1]
        if isinstance(convolution, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d):
            module[0] = fuse_conv_bn_eval(convolution, norm)
            module[1] = nn.Identity()
        elif isinstance(norm, nn.InstanceNorm2d):
            module[1] = _InstanceNorm(norm)


def _joined(parts: Sequence[Tensor]) -> Tensor:
    return parts[0] if len(parts) == 1 else torch.cat(list(parts))


NUM_LEVELS = 4  # of both networks (paper, section 3.2)


def pooled_features(features: Float[Tensor, "n c h w"]) -> tuple[Float[Tensor, "n c _ _"], ...]:
    """Return the features in float32 at NUM_LEVELS scales, each half the one before; odd last rows are dropped."""
    levels = [features.float()]
    for _ in range(NUM_LEVELS - 1):
        levels.append(F.avg_pool2d(levels[-1], kernel_size=2))
    return tuple(levels)


@dataclass(frozen=True, kw_only=True, eq=False)
class _Level:
    volume: Float[Tensor, "p 1 h w"]
    scale: Float[Tensor, " xy"]
    offsets: Float[Tensor, "side side xy"]


class CorrelationPyramid:
    """Float32 correlation pyramid of frame pairs: call ``build``, then ``lookup`` repeatedly. Not thread-safe.

    A lookup samples (2 radius + 1)^2 values per level, spaced by one pixel of that level.
    """

    def __init__(self, radius: int) -> None:
        steps = torch.linspace(-radius, radius, 2 * radius + 1)
        # torchvision adds the first index to columns, the second to rows
        self._offsets = torch.stack(torch.meshgrid(steps, steps, indexing="ij"), dim=-1)
        self._levels: list[_Level] = []

    def build(self, first: Float[Tensor, "n c h w"], second: Sequence[Float[Tensor, "n c _ _"]]) -> None:
        """Correlate features of the first frames with ``pooled_features`` of the second ones."""
        self._allocate(first, second)
        pixels = first.flatten(2).mT * first.shape[1] ** -0.5  # (n, h w, c)
        for level, features in zip(self._levels, second, strict=True):
            torch.bmm(pixels, features.flatten(2), out=level.volume.view(*pixels.shape[:2], -1))

    def lookup(self, position: Float[Tensor, "n 2 h w"]) -> Float[Tensor, "n h w k"]:
        """Return correlations around ``position`` (column, row; in pixels of the features), level by level.

        Positions outside the second frame read as 0.
        """
        num_pairs, _, height, width = position.shape
        centres = position.permute(0, 2, 3, 1).reshape(-1, 1, 1, 2)  # (n h w, 1, 1, 2)
        read = []
        for level in self._levels:
            grid = torch.addcmul(level.offsets, centres, level.scale)
            # Bilinear, with zeros outside. F.grid_sample would call cuDNN, which refuses 65 536 samples or more.
            values = torch.grid_sampler_2d(level.volume, grid, 0, 0, align_corners=True)  # (n h w, 1, side, side)
            read.append(values.view(num_pairs, height, width, -1))
        return torch.cat(read, dim=-1)

    def _allocate(self, first: Tensor, second: Sequence[Tensor]) -> None:
        """Allocate the volumes, or reuse those of the last call if their shapes match."""
        num_pixels = first.shape[0] * first.shape[-2] * first.shape[-1]
        shapes = [(num_pixels, 1, *level.shape[-2:]) for level in second]
        if shapes == [tuple(level.volume.shape) for level in self._levels]:
            return
        self._levels = []  # free the old volumes before allocating new ones
        self._levels = [self._new_level(number, shape, first.device) for number, shape in enumerate(shapes)]

    def _new_level(self, number: int, shape: tuple[int, ...], device: torch.device) -> _Level:
        """Allocate a level, with the affine map from positions to grid_sample's coordinates (-1 to 1)."""
        to_unit = 2 / (torch.tensor([shape[3], shape[2]]) - 1)
        return _Level(
            volume=torch.empty(shape, device=device),
            scale=(to_unit / 2**number).to(device),
            offsets=(self._offsets * to_unit - 1).to(device),
        )


def volume_bytes(features: Sequence[Float[Tensor, "1 c _ _"]]) -> int:
    """Memory that the pyramid of one pair takes, from ``pooled_features`` of one of its frames."""
    num_pixels = [level.shape[-2] * level.shape[-1] for level in features]
    return num_pixels[0] * sum(num_pixels) * torch.float32.itemsize
