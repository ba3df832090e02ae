"""The base of a legacy student's network, which segments a frame against a background model."""

from __future__ import annotations

import torch
from jaxtyping import Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.networks.small_unet import SIZE_MULTIPLE, SmallUNet

_NUM_FEATURES = 15


class ChangeNetwork(SmallUNet):
    """Fuses background subtraction, frame differences and a prior mask."""

    def __init__(self) -> None:
        super().__init__(_NUM_FEATURES)

    def forward(self, inputs: Num[Tensor, "b 11 h w"]) -> Float[Tensor, "b h w"]:
        """Return foreground logits for inputs in 0..255 of any size."""
        height, width = inputs.shape[-2:]
        # Not by the remainder: that would be exported as the ONNX operator Mod, which older TensorRT releases lack.
        below, right = ((side + SIZE_MULTIPLE - 1) // SIZE_MULTIPLE * SIZE_MULTIPLE - side for side in (height, width))
        padded = F.pad(inputs.float(), (0, right, 0, below), mode="replicate")
        return self.logits(_features(padded))[:, :height, :width]


def _features(inputs: Float[Tensor, "b 11 h w"]) -> Float[Tensor, "b 15 h w"]:
    """Compress the differences with a square root, so that faint and strong ones both stay in range."""
    frame, plate, spread, changes, prior, support = inputs.split([3, 3, 1, 2, 1, 1], 1)
    difference = frame - plate
    magnitude = difference.abs()
    parts = [
        frame / 64 - 2,
        plate / 64 - 2,
        difference / (magnitude + 4).sqrt() / 4,
        (magnitude.amax(1, keepdim=True) / (spread + 2)).sqrt() - 1,
        spread.sqrt() / 2 - 1,
        changes.sqrt() / 3 - 0.5,
        prior / 128,
        support / 128 - 1,
    ]
    return torch.cat(parts, 1)
