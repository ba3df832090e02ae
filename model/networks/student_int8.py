"""Post-training quantisation of a legacy student: 8-bit inference on an x86 CPU, with the oneDNN kernels of torch.

Weights have one scale per output channel, and activations one per tensor. Batch normalisation is folded into the
convolutions. Activation ranges are calibrated on fixed synthetic images with the highest possible contrasts, so they
depend on the weights alone. Ranges from a plain or empty scene would span only its noise, and clip every object.
"""

from __future__ import annotations

import platform
from copy import deepcopy
from itertools import product
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F
from torch.nn.utils import fuse_conv_bn_eval

from model.networks.small_unet import SIZE_MULTIPLE
from model.networks.student import StudentNetwork

_MAX_WEIGHT = 63  # without VNNI, sums of two products saturate at 16 bits, so weights have 7 bits
_LEVELS = np.arange(256.0)
_DIFFERENCE_STEP = 1 / 32
_RATIO_STEP = 1 / 22
_DIFFERENCE = np.rint(_LEVELS / np.sqrt(_LEVELS + 4) / 4 / _DIFFERENCE_STEP).astype(np.uint8)
_ROOT = np.rint(np.sqrt(255 * _LEVELS)).astype(np.uint8)
_INVERSE_ROOT = np.rint(255 * np.sqrt(2 / (_LEVELS + 2))).astype(np.uint8)
_FEATURE_SCALES_AND_OFFSETS = (
    *[(1 / 64, -2)] * 6,
    *[(_DIFFERENCE_STEP, -128 * _DIFFERENCE_STEP)] * 3,
    (_RATIO_STEP, -1),
    (255**-0.5 / 2, -1),
    *[(255**-0.5 / 3, -0.5)] * 2,
    (1 / 128, 0),
    (1 / 128, -1),
)
"""Turn the planes of ``_feature_planes`` into the features of ``ChangeNetwork``."""

_Grid = tuple[float, int]
"""Scale and zero point of a quantised tensor."""
_FLOAT: _Grid = (1.0, 0)


def supports_int8() -> bool:
    """Return whether this machine and this build of torch have the kernels."""
    return platform.machine() in ("x86_64", "AMD64") and hasattr(torch.ops.onednn, "qconv_pointwise")


class _Convolution:
    """A convolution, with the ReLU if it has one, from uint8 on ``grid`` to uint8 on ``out_grid`` or to float32."""

    def __init__(self, layer: nn.Module, grid: _Grid, out_grid: _Grid = _FLOAT) -> None:
        is_block = isinstance(layer, nn.Sequential)
        parts: list[Any] = list(layer.children())
        fused = fuse_conv_bn_eval(parts[0], parts[1]) if is_block else layer
        assert isinstance(fused, nn.Conv2d)
        weight = fused.weight.detach().contiguous()
        scales = weight.abs().amax((1, 2, 3)).clamp_min(1e-12) / _MAX_WEIGHT
        levels = (weight / scales.view(-1, 1, 1, 1)).round().to(torch.int8)
        geometry = (fused.stride, fused.padding, fused.dilation, 1)
        packed = torch.ops.onednn.qconv_prepack(levels, scales, *grid, *geometry, None)
        weights = (packed, scales, torch.zeros(len(scales), dtype=torch.long), fused.bias)
        output = (*out_grid, torch.float32 if out_grid is _FLOAT else None)
        activation = "relu" if is_block else "none"
        self._arguments: tuple[object, ...] = (*grid, *weights, *geometry, *output, activation, [], "")
        self.out_grid = out_grid

    def __call__(self, x: Tensor) -> Tensor:
        return torch.ops.onednn.qconv_pointwise.default(x, *self._arguments)


class _FromFloat(nn.Module):
    """A ``_Convolution`` that quantises its input. That takes no time at the coarsest levels."""

    def __init__(self, layer: nn.Module, grid: _Grid, out_grid: _Grid = _FLOAT) -> None:
        super().__init__()
        self._convolution = _Convolution(layer, grid, out_grid)
        self._scale, self._zero = grid

    def forward(self, x: Tensor) -> Tensor:
        return self._convolution(torch.from_numpy((x.numpy() / self._scale + (self._zero + 0.5)).clip(0, 255)).byte())


def _is_convolution(module: nn.Module) -> bool:
    """Return whether a module is a convolution, alone or with its batch normalisation and ReLU."""
    return isinstance(module[0] if isinstance(module, nn.Sequential) else module, nn.Conv2d)


def _with_int8_blocks(module: nn.Module, grids: dict[nn.Module, _Grid]) -> nn.Module:
    """Replace the convolutions within ``module``, whose inputs lie on ``grids``. Tensors between them stay float32."""
    if _is_convolution(module):
        return _FromFloat(module, grids[module])
    for name, child in module.named_children():
        setattr(module, name, _with_int8_blocks(child, grids))
    return module


class Int8Student:
    """Computes what a ``StudentNetwork`` on the CPU does, up to rounding. Threads may call it at the same time.

    Args:
        network: in evaluation mode.
    """

    @torch.no_grad()
    def __init__(self, network: StudentNetwork) -> None:
        network = deepcopy(network)  # its layers are replaced
        inputs, outputs = _calibrate(network)
        self._context = _with_int8_blocks(network.context, inputs)
        self._deepest = _FromFloat(network.reduce[-1], inputs[network.reduce[-1]], outputs[network.reduce[-1]])
        self._encoder: list[_Convolution] = []
        layers = [layer for block in (network.stem, *network.down) for layer in block.children()]
        for layer in layers:
            grid = self._encoder[-1].out_grid if self._encoder else (1.0, 0)
            source = _on_feature_planes(layer) if layer is layers[0] else layer
            self._encoder.append(_Convolution(source, grid, _FLOAT if layer is layers[-1] else outputs[layer]))
        self._sum_grids = [inputs[layer] for layer in network.up]
        self._up = [_Convolution(layer, inputs[layer], outputs[layer]) for layer in network.up]
        self._reduce = [
            _Convolution(layer, coarser.out_grid, outputs[layer])
            for layer, coarser in zip(network.reduce, self._up[1:], strict=False)
        ]
        self._reduced_grids = [outputs[layer] for layer in network.reduce]
        self._head = _Convolution(network.head, self._up[0].out_grid)

    @torch.no_grad()
    def __call__(self, inputs: UInt8[np.ndarray, "10 h w"]) -> Float[Tensor, "h w"]:
        """Return the foreground logits of one frame."""
        x = _as_tensor(_feature_planes(inputs))
        activations = []
        for convolution in self._encoder:
            activations.append(x := convolution(x))
        x = self._deepest(x + self._context(x))
        for level in reversed(range(len(self._up))):
            skip = activations[2 * level + 1], self._encoder[2 * level + 1].out_grid
            x = self._up[level](_add_upsampled(skip, (x, self._reduced_grids[level]), self._sum_grids[level]))
            x = self._reduce[level - 1](x) if level else self._head(x)
        return F.pixel_shuffle(x.contiguous(), 2)[0, 0, : inputs.shape[1], : inputs.shape[2]]


def _colour_chart(grey_level: int) -> UInt8[np.ndarray, "10 96 160"]:
    """Return an input in which squares in the eight corner colours of the RGB cube move over a noiseless plate."""
    plate = np.full((3, 96, 160), grey_level, np.uint8)
    frame = plate.copy()
    for (top, left), colour in zip(product((8, 56), (4, 44, 84, 124)), product((0, 255), repeat=3), strict=True):
        frame[:, top : top + 28, left : left + 28] = np.reshape(colour, (3, 1, 1))
    changes = [cv2.absdiff(frame, np.roll(frame, shift, 2)).max(0) for shift in (-12, 12)]
    spread = np.ones_like(plate[0])
    support = np.full_like(plate[0], 255)
    return np.stack([*frame, *plate, spread, *changes, support])


def _calibrate(network: StudentNetwork) -> tuple[dict[nn.Module, _Grid], dict[nn.Module, _Grid]]:
    """Return the grids that span the input and the output of every convolution."""
    ranges: tuple[dict[nn.Module, tuple[float, float]], ...] = ({}, {})

    def record(layer: nn.Module, inputs: tuple[Tensor], output: Tensor) -> None:
        for seen, values in zip(ranges, (inputs[0], output), strict=True):
            low, high = seen.get(layer, (0.0, 1e-6))
            seen[layer] = min(low, float(values.amin())), max(high, float(values.amax()))

    hooks = [layer.register_forward_hook(record) for layer in network.modules() if _is_convolution(layer)]
    for grey_level in (0, 128, 255):
        network(torch.from_numpy(_colour_chart(grey_level))[None])
    for hook in hooks:
        hook.remove()
    first, second = (
        {layer: ((high - low) / 255, round(-255 * low / (high - low))) for layer, (low, high) in seen.items()}
        for seen in ranges
    )
    return first, second


def _feature_planes(inputs: UInt8[np.ndarray, "10 h w"]) -> UInt8[np.ndarray, "H W 16"]:
    """Return the network's features in 8 bits, by lookup tables, and padded like them. The last channel is unused."""
    height, width = inputs.shape[1:]
    if height % SIZE_MULTIPLE or width % SIZE_MULTIPLE:
        margins = (0, -height % SIZE_MULTIPLE, 0, -width % SIZE_MULTIPLE)
        inputs = np.stack([cv2.copyMakeBorder(plane, *margins, cv2.BORDER_REPLICATE) for plane in inputs])
    frame, plate = inputs[:6].reshape(2, -1, inputs.shape[2])
    magnitude = cv2.absdiff(frame, plate)
    steps = cv2.LUT(magnitude, _DIFFERENCE)
    signed = 128 - steps + (frame > plate) * (2 * steps)
    largest = cv2.LUT(magnitude.reshape(3, *inputs.shape[1:]).max(0), _ROOT)
    ratio = cv2.multiply(largest, cv2.LUT(inputs[6], _INVERSE_ROOT), scale=1 / (255 * 510**0.5 * _RATIO_STEP))
    roots = [cv2.LUT(plane, _ROOT) for plane in inputs[6:9]]
    nothing = np.zeros_like(ratio)
    planes = [*inputs[:6], *np.split(signed, 3), ratio, *roots, nothing, inputs[9], nothing]
    # OpenCV interleaves four planes with SIMD instructions, but not sixteen.
    fours = [cv2.merge(planes[start : start + 4]).view(np.int32) for start in range(0, len(planes), 4)]
    return np.asarray(cv2.merge(fours)).view(np.uint8)


def _on_feature_planes(layer: nn.Module) -> nn.Sequential:
    """Return the first layer as a convolution of stride 2 on ``_feature_planes``, instead of on unshuffled features."""
    pointwise, normalisation, _ = layer.children()
    assert isinstance(pointwise, nn.Conv2d)
    scales, offsets = torch.tensor(_FEATURE_SCALES_AND_OFFSETS).T[:, :, None, None]
    weight = pointwise.weight.reshape(pointwise.out_channels, -1, 2, 2)
    strided = deepcopy(pointwise)  # a new layer would draw random numbers
    strided.stride = (2, 2)
    strided.weight = nn.Parameter(F.pad(weight * scales, (0, 0, 0, 0, 0, 1)))
    strided.bias = nn.Parameter((weight * offsets).sum((1, 2, 3)))
    return nn.Sequential(strided, normalisation)


def _add_upsampled(fine: tuple[Tensor, _Grid], coarse: tuple[Tensor, _Grid], grid: _Grid) -> UInt8[Tensor, "1 c h w"]:
    """Return the sum of a quantised tensor and one of half its size, on ``grid``."""
    first, (first_scale, first_zero) = fine
    second, (second_scale, second_zero) = coarse
    rows = first[0].permute(1, 2, 0).numpy()
    doubled = second[0].permute(1, 2, 0).numpy().repeat(2, 1).repeat(2, 0)
    alpha = first_scale / grid[0]
    beta = second_scale / grid[0]
    offset = grid[1] - alpha * first_zero - beta * second_zero
    total = cv2.addWeighted(rows.reshape(len(rows), -1), alpha, doubled.reshape(len(rows), -1), beta, offset)
    return _as_tensor(total.reshape(rows.shape))


def _as_tensor(image: np.ndarray) -> UInt8[Tensor, "1 c h w"]:
    return torch.from_numpy(image)[None].permute(0, 3, 1, 2)
