"""Prepares a legacy student for the ONNX export."""

from __future__ import annotations

from copy import deepcopy

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from model.methods import LegacyStudent
from model.networks.student import NUM_CHANNELS, StudentNetwork

_AXES = {"inputs": {0: "batch", 2: "height", 3: "width"}, "probability": {0: "batch", 1: "height", 2: "width"}}


class _Portable(nn.Module):
    """Computes the student's probabilities without the two constructs that common ONNX runtimes mishandle.

    TensorRT refuses intermediate tensors of type uint8, so the input is cast first. OpenCV 5.0 silently miscomputes the
    ``Reshape`` nodes of a pixel unshuffle, so that and the following 1 x 1 convolution become one of stride 2.
    """

    def __init__(self, network: StudentNetwork) -> None:
        super().__init__()
        self.network = deepcopy(network).cpu()
        self.network.unshuffle = nn.Identity()
        first = next(layer for layer in self.network.stem.modules() if isinstance(layer, nn.Conv2d))
        first.weight = nn.Parameter(first.weight.reshape(first.out_channels, -1, 2, 2))
        first.stride = (2, 2)

    def forward(self, inputs: UInt8[Tensor, "b 10 h w"]) -> Float[Tensor, "b h w"]:
        return self.network(inputs.float()).sigmoid()


def legacy_graph(student: LegacyStudent) -> tuple[nn.Module, Tensor, dict[str, dict[int, str]], int]:
    """Return the module to trace, an example input, the dynamic axes of input and output, and ``max_pixels``."""
    example = torch.zeros(1, NUM_CHANNELS, 70, 90, dtype=torch.uint8)
    return _Portable(student.network), example, _AXES, student.max_pixels
