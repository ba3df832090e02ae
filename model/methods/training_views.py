"""Remembers what a model's training footage looks like, so that the model is not applied to another field."""

from __future__ import annotations

from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

_NUM_VIEWS = 1024  # so that a camera with 0.5 % of the samples is nearly always among them
_MIN_SIMILARITY = 0.5  # other places of one field mostly have 0.6 to 0.85, and other fields less than 0.45


class TrainingViews(nn.Module):
    """The mean token of the backbone's deepest block, for each of the latest training samples."""

    optional_state: ClassVar[tuple[str, ...]] = ("descriptors",)

    descriptors: Float[Tensor, "n c"]
    """Unit vectors; unused rows are zero."""

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.register_buffer("descriptors", torch.zeros(_NUM_VIEWS, channels, dtype=torch.half))

    @property
    def is_empty(self) -> bool:
        """Whether no view was added, as in a model that was stored without them."""
        return not self.descriptors.any()

    @torch.no_grad()
    def add(self, tokens: Float[Tensor, "b rows columns _c"]) -> None:
        """Replace the oldest views. The last channels of ``tokens`` are those of the deepest block."""
        self.descriptors.copy_(torch.cat([self._describe(tokens), self.descriptors.float()])[:_NUM_VIEWS])

    def resemble(self, tokens: Float[Tensor, "b rows columns _c"]) -> bool:
        """Return whether any of some images is similar to a view, by the cosine of their mean tokens."""
        return bool((self._describe(tokens) @ self.descriptors.float().T).max() > _MIN_SIMILARITY)

    def _describe(self, tokens: Float[Tensor, "b rows columns _c"]) -> Float[Tensor, "b c"]:
        return F.normalize(tokens[..., -self.descriptors.shape[1] :].float().mean((1, 2)), dim=1)
