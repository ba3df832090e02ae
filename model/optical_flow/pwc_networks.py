"""PWC-Net and PWC-lite, ARFlow's smaller version of it, part of which AMD trains.

Both estimate flow coarse to fine on a feature pyramid. At each level they warp the second frame's features by the
current flow, compute a local cost volume with the first frame's features, and predict the flow from it.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.optical_flow.warp import warp

LEAK = 0.1  # negative slope everywhere (released code of PWC-Net, ARFlow and AMD)
PYRAMID_STRIDE = 64  # of the coarsest of six levels
NUM_FLOW_LEVELS = 5  # strides 64, 32, 16, 8 and 4; the finest level of the pyramid, stride 2, carries no flow
OUTPUT_STRIDE = 4  # of the finest flow
CORRELATED_STRETCH = 16  # pixels of a row in one matrix product; longer stretches are slower on a CPU
RADIUS = 4  # search radius of the cost volume (PWC-Net, section 4; ARFlow, AMD): 9 x 9 = 81 channels
CONTEXT_CHANNELS = (128, 128, 128, 96, 64, 32)
CONTEXT_DILATIONS = (1, 2, 4, 8, 16, 1)  # PWC-Net, section 3, "Context network"


def local_correlation(
    first: Float[Tensor, "b c h w"], second: Float[Tensor, "b c h w"], radius: int = RADIUS
) -> Float[Tensor, "b d h w"]:
    """Return the mean over channels of first(y, x) * second(y + dy, x + dx) for |dy|, |dx| <= radius; 0 outside.

    Channel (dy + radius) * (2 * radius + 1) + dx + radius holds the displacement (dy, dx), as in the released code of
    PWC-Net and ARFlow.

    Each row is cut into short stretches, and a matrix product correlates a stretch with its whole neighbourhood. This
    computes some unused products, but is faster than one pass over memory per displacement.
    """
    channels, _, width = first.shape[1:]
    reach = 2 * radius + 1
    stretch = min(width, CORRELATED_STRETCH)
    missing = -width % stretch
    dtype = torch.promote_types(first.dtype, torch.float32)  # on a CPU bfloat16 takes several times as long
    here = F.pad(first.to(dtype) / channels, (0, missing)).unflatten(3, (-1, stretch))
    there = F.pad(second.to(dtype), (radius, radius + missing, radius, radius))
    there = _overlapping(there, stretch, stretch + reach - 1)
    here = here.permute(2, 0, 3, 4, 1).contiguous()  # (h, b, stretches, stretch, c)
    there = there.permute(2, 0, 3, 1, 4).contiguous()  # (h + 2 radius, b, stretches, c, stretch + 2 radius)
    with torch.autocast(first.device.type, enabled=False):  # which would multiply in bfloat16
        near = _NearProducts.apply(here, there)
    return near.permute(1, 4, 0, 2, 3).flatten(3)[..., :width].contiguous(memory_format=torch.channels_last)


def _overlapping(rows: Float[Tensor, "b c h w"], step: int, size: int) -> Float[Tensor, "b c h k size"]:
    """Return ``rows.unfold(3, size, step)`` by slicing, because the backward pass of ``unfold`` is much slower."""
    count = (rows.shape[3] - size) // step + 1
    rows = F.pad(rows, (0, -size % step))
    parts = [rows[..., start : start + count * step].unflatten(3, (count, step)) for start in range(0, size, step)]
    return torch.cat(parts, dim=-1)[..., :size]


class _NearProducts(torch.autograd.Function):
    """Products of the pixels of each stretch with those near them.

    The backward pass accumulates in place; autograd would allocate a full-size tensor for each row offset.
    """

    @staticmethod
    def forward(
        ctx: Any, here: Float[Tensor, "h b k n c"], there: Float[Tensor, "H b k c m"]
    ) -> Float[Tensor, "h b k n d"]:
        ctx.save_for_backward(here, there)
        reach = len(there) - len(here) + 1
        return torch.cat([_diagonals(here @ there[row : row + len(here)], reach) for row in range(reach)], dim=-1)

    @staticmethod
    def backward(ctx: Any, gradient: Float[Tensor, "h b k n d"]) -> tuple[Tensor, Tensor]:
        here, there = ctx.saved_tensors
        reach = len(there) - len(here) + 1
        of_products = here.new_zeros(*here.shape[:-1], there.shape[-1])
        of_here = torch.zeros_like(here)
        of_there = torch.zeros_like(there)
        for row, part in enumerate(gradient.split(reach, dim=-1)):
            _diagonals(of_products, reach).copy_(part)
            products = of_products.flatten(0, 2)
            rows = slice(row, row + len(here))
            of_here.flatten(0, 2).baddbmm_(products, there[rows].flatten(0, 2).mT)
            of_there[rows].flatten(0, 2).baddbmm_(here.flatten(0, 2).mT, products)
        return of_here, of_there


def _diagonals(products: Float[Tensor, "h b k n m"], count: int) -> Float[Tensor, "h b k n count"]:
    """Return the entries (i, i) to (i, i + count - 1) of each matrix."""
    *size, rows, columns = products.shape
    return products.as_strided((*size, rows, count), (*products.stride()[:-2], columns + 1, 1))


def convolution(in_channels: int, out_channels: int, *, size: int = 3, stride: int = 1, dilation: int = 1) -> nn.Module:
    """Return a convolution with "same" padding, followed by a leaky ReLU."""
    padding = dilation * (size - 1) // 2
    return nn.Sequential(
        nn.Conv2d(in_channels, out_channels, size, stride=stride, padding=padding, dilation=dilation),
        nn.LeakyReLU(LEAK, inplace=True),
    )


class FeaturePyramid(nn.Module):
    """Six levels, each half the resolution of the one before.

    ``channels`` lists the levels' widths, finest first. The first of a level's ``num_convolutions`` has stride 2.
    """

    def __init__(self, channels: Sequence[int], num_convolutions: int) -> None:
        super().__init__()
        self.levels = nn.ModuleList(
            nn.Sequential(
                convolution(before, after, stride=2),
                *(convolution(after, after) for _ in range(num_convolutions - 1)),
            )
            for before, after in pairwise((3, *channels))
        )

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> list[Tensor]:
        """Return features at strides 64, 32, 16, 8 and 4, coarse to fine.

        Raises InputError unless both sides are multiples of 64.
        """
        if images.shape[-2] % PYRAMID_STRIDE or images.shape[-1] % PYRAMID_STRIDE or images.numel() == 0:
            raise InputError(
                f"images of {images.shape[-2]}x{images.shape[-1]} (rows x columns): the pyramid halves them six times, "
                f"so both sides must be multiples of {PYRAMID_STRIDE}; resize them"
            )
        features = []
        for level in self.levels:
            images = level(images)
            features.append(images)
        return features[: -NUM_FLOW_LEVELS - 1 : -1]


def context_network(in_channels: int) -> nn.Sequential:
    """Return PWC-Net's context network: dilated convolutions that predict a residual flow."""
    channels = pairwise((in_channels, *CONTEXT_CHANNELS))
    layers = [convolution(a, b, dilation=d) for (a, b), d in zip(channels, CONTEXT_DILATIONS, strict=True)]
    return nn.Sequential(*layers, nn.Conv2d(CONTEXT_CHANNELS[-1], 2, 3, padding=1))


def enlarge_flow(flow: Float[Tensor, "b 2 h w"], factor: int) -> Float[Tensor, "b 2 H W"]:
    """Return the flow on a grid ``factor`` times finer, bilinear with aligned corners, in pixels of that grid."""
    return F.interpolate(flow * factor, scale_factor=factor, mode="bilinear", align_corners=True)


def start_flow(coarsest: Float[Tensor, "b c h w"]) -> Float[Tensor, "b 2 h w"]:
    """Return zero flow at the resolution of the coarsest level."""
    return coarsest.new_zeros(len(coarsest), 2, *coarsest.shape[-2:])


# PWC-lite. The tensors between a pyramid level and its flow:
#
#   first, second   features of both frames                      192, 128, 96, 64, 32 channels
#   correlation     81 similarities, second warped by the flow   81
#   reduced         first through a 1x1 convolution              32    together with the flow: 115 channels
#   motion          output of the flow estimator                 96    PwcLiteMatcher ends here
#   flow            + head(motion)                                2    PwcLite; AMD's head pools over segments first
#   flow            + context([last 32 of motion, flow])          2

LITE_PYRAMID_CHANNELS = (16, 32, 64, 96, 128, 192)  # this and all below: released code of ARFlow, "reduce_dense"
REDUCED_CHANNELS = 32
MOTION_CHANNELS = 96
CONTEXT_INPUT_CHANNELS = 32  # the last of the motion channels


class MotionEstimator(nn.Module):
    """Five convolutions, each from the third on reading the outputs of the two before it."""

    def __init__(self, in_channels: int) -> None:
        super().__init__()
        channels = [(in_channels, 128), (128, 128), (128 + 128, 96), (128 + 96, 64), (96 + 64, 32)]
        self.convolutions = nn.ModuleList(convolution(before, after) for before, after in channels)

    def forward(self, x: Float[Tensor, "b c h w"]) -> Float[Tensor, "b 96 h w"]:
        """Return the outputs of the fourth and the fifth convolution."""
        first, second, *others = self.convolutions
        older = first(x)
        newer = second(older)
        for layer in others:
            older, newer = newer, layer(torch.cat([older, newer], dim=1))
        return torch.cat([older, newer], dim=1)


class PwcLiteMatcher(nn.Module):
    """The part that ARFlow and AMD share: the pyramid, and one network for the motion features of all levels.

    With AMD's segment head 1 721 714 parameters, as its released code has.
    """

    def __init__(self, *, normalises: bool = False) -> None:
        """``normalises``: standardise the features before they are correlated, which the released code does not."""
        super().__init__()
        self._normalises = normalises
        self.pyramid = FeaturePyramid(LITE_PYRAMID_CHANNELS, num_convolutions=2)
        coarse_to_fine = LITE_PYRAMID_CHANNELS[: -NUM_FLOW_LEVELS - 1 : -1]
        self.reductions = nn.ModuleList(convolution(channels, REDUCED_CHANNELS, size=1) for channels in coarse_to_fine)
        self.estimator = MotionEstimator((2 * RADIUS + 1) ** 2 + REDUCED_CHANNELS + 2)

    def forward(
        self,
        level: int,
        first: Float[Tensor, "b c h w"],
        second: Float[Tensor, "b c h w"],
        flow: Float[Tensor, "b 2 h w"],
    ) -> Float[Tensor, "b 96 h w"]:
        """Return motion features at ``level`` (0 is the coarsest), given the current flow in that level's pixels.

        The coarsest level starts from zero flow and is not warped.
        """
        compared = [first, warp(second, flow) if level else second]
        if self._normalises:
            compared = [_standardised(features) for features in compared]
        similarities = F.leaky_relu(local_correlation(compared[0], compared[1]), LEAK)
        flow = flow.contiguous(memory_format=torch.channels_last)
        return self.estimator(torch.cat([similarities, self.reductions[level](first), flow], dim=1))


def _standardised(features: Float[Tensor, "b c h w"]) -> Float[Tensor, "b c h w"]:
    """Subtract each channel's mean and divide by each pixel's RMS, so that a correlation is a cosine similarity."""
    centred = features - features.mean((2, 3), keepdim=True)
    return centred * (centred.square().mean(1, keepdim=True) + 1e-6).rsqrt()


class PwcLite(nn.Module):
    """ARFlow's flow network for two frames: 2.24 million parameters."""

    def __init__(self) -> None:
        super().__init__()
        self.matcher = PwcLiteMatcher()
        self.head = nn.Conv2d(MOTION_CHANNELS, 2, 3, padding=1)
        self.context = context_network(CONTEXT_INPUT_CHANNELS + 2)

    def encode(self, images: Float[Tensor, "b 3 h w"]) -> list[Tensor]:
        """Return the pyramid of RGB images in 0..1 whose sides are multiples of 64, coarse to fine."""
        return self.matcher.pyramid(images)

    def forward(self, first: Sequence[Tensor], second: Sequence[Tensor]) -> list[Tensor]:
        """Return flows from the first to the second pyramid at strides 64 to 4, in pixels of their own grids."""
        flow = start_flow(first[0])
        flows = []
        for level, (here, there) in enumerate(zip(first, second, strict=True)):
            if level:
                flow = enlarge_flow(flow, 2)
            motion = self.matcher(level, here, there, flow)
            flow = flow + self.head(motion)
            flow = flow + self.context(torch.cat([motion[:, -CONTEXT_INPUT_CHANNELS:], flow], dim=1))
            flows.append(flow)
        return flows


# PWC-Net, as in the PyTorch code of NVlabs/PWC-Net. sniklaus/pytorch-pwc is the same network, and weights of both are
# converted. Two details differ: the validity threshold of warped features is 0.9999 or 0.999 (used here), and newer
# versions scale each displacement by size / (size - 1), which the weights were not trained with.

PYRAMID_CHANNELS = (16, 32, 64, 96, 128, 196)  # this and all below: released code
DENSE_CHANNELS = (128, 128, 96, 64, 32)
UPWARD_CHANNELS = 4  # flow and features, two channels each, from the level below
FLOW_SCALE_PX = 20.0  # the network was trained on flow divided by 20
MIN_INSIDE = 0.999


class DenseDecoder(nn.Module):
    """Five densely connected convolutions and a flow head."""

    def __init__(self, in_channels: int) -> None:
        super().__init__()
        widths = accumulate(DENSE_CHANNELS, initial=in_channels)
        self.convolutions = nn.ModuleList(
            convolution(before, after) for before, after in zip(widths, DENSE_CHANNELS, strict=False)
        )
        self.head = nn.Conv2d(in_channels + sum(DENSE_CHANNELS), 2, 3, padding=1)

    def forward(self, x: Float[Tensor, "b c h w"]) -> tuple[Float[Tensor, "b 2 h w"], Float[Tensor, "b d h w"]]:
        """Return the flow and the concatenated features: the newest first, the input last."""
        for layer in self.convolutions:
            x = torch.cat([layer(x), x], dim=1)
        return self.head(x), x


class PwcNet(nn.Module):
    """PWC-Net with 9.37 million parameters, for inference: the loss of its training is not part of this project."""

    def __init__(self) -> None:
        super().__init__()
        self.pyramid = FeaturePyramid(PYRAMID_CHANNELS, num_convolutions=3)
        correlated = (2 * RADIUS + 1) ** 2
        finer = PYRAMID_CHANNELS[-2 : -NUM_FLOW_LEVELS - 1 : -1]  # 128, 96, 64, 32; the coarsest is only correlated
        inputs = [correlated, *(correlated + channels + UPWARD_CHANNELS for channels in finer)]
        outputs = [channels + sum(DENSE_CHANNELS) for channels in inputs]
        self.decoders = nn.ModuleList(DenseDecoder(channels) for channels in inputs)
        self.flow_upsamplings = nn.ModuleList(_upsampling(2) for _ in finer)
        self.feature_upsamplings = nn.ModuleList(_upsampling(channels) for channels in outputs[:-1])
        self.context = context_network(outputs[-1])

    def encode(self, images: Float[Tensor, "b 3 h w"]) -> list[Tensor]:
        """Return the pyramid of BGR images in 0..1 whose sides are multiples of 64, coarse to fine."""
        return self.pyramid(images)

    def forward(self, first: Sequence[Tensor], second: Sequence[Tensor]) -> Float[Tensor, "b 2 h w"]:
        """Return the flow from the first to the second pyramid at stride 4, in pixels of the images."""
        flow, features = self.decoders[0](_similarities(first[0], second[0]))
        stride = 2**NUM_FLOW_LEVELS  # of the second level
        for level in range(1, NUM_FLOW_LEVELS):
            flow = self.flow_upsamplings[level - 1](flow)
            features = self.feature_upsamplings[level - 1](features)
            warped = warp_inside(second[level], flow * (FLOW_SCALE_PX / stride))
            joined = torch.cat([_similarities(first[level], warped), first[level], flow, features], dim=1)
            flow, features = self.decoders[level](joined)
            stride //= 2
        return FLOW_SCALE_PX * (flow + self.context(features))


def warp_inside(features: Float[Tensor, "b c h w"], flow: Float[Tensor, "b 2 h w"]) -> Float[Tensor, "b c h w"]:
    """Warp, and zero every pixel whose flow leaves the frame even by a fraction of a pixel."""
    marked = torch.cat([features, torch.ones_like(features[:, :1])], dim=1)
    warped = warp(marked, flow, padding="zeros")
    return warped[:, :-1] * (warped[:, -1:] >= MIN_INSIDE)


def _similarities(first: Float[Tensor, "b c h w"], second: Float[Tensor, "b c h w"]) -> Float[Tensor, "b 81 h w"]:
    return F.leaky_relu(local_correlation(first, second), LEAK)


def _upsampling(in_channels: int) -> nn.ConvTranspose2d:
    return nn.ConvTranspose2d(in_channels, 2, 4, stride=2, padding=1)
