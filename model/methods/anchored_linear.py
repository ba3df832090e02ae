"""A linear layer that weight decay pulls back to its initial weights instead of to zero (L2-SP, Li et al., 2018)."""

from __future__ import annotations

from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F


class AnchoredLinear(nn.Linear):
    """``weight`` and ``bias`` are frozen. Training changes a correction, which starts at zero."""

    optional_state: ClassVar[tuple[str, ...]] = ("weight_change", "bias_change")

    def __init__(self, anchor: nn.Linear) -> None:
        super().__init__(anchor.in_features, anchor.out_features)
        self.load_state_dict(anchor.state_dict())
        self.requires_grad_(False)
        self.weight_change = nn.Parameter(torch.zeros_like(self.weight))
        self.bias_change = nn.Parameter(torch.zeros_like(self.bias))

    def forward(self, input: Float[Tensor, "*b c"]) -> Float[Tensor, "*b k"]:
        """Apply the corrected weights."""
        return F.linear(input, self.weight + self.weight_change, self.bias + self.bias_change)
