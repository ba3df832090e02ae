"""Functional layers that look up their weights by name: inference needs no modules and no copy of the state dict.

All feature maps are channels-last.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F


@dataclass(frozen=True)
class NamedLayers:
    """The weights whose names begin with ``prefix``; ``layers / "name"`` selects a submodule."""

    state: Mapping[str, Tensor]
    on_step: Callable[[], None]
    prefix: str = ""

    def __truediv__(self, name: str) -> NamedLayers:
        return NamedLayers(self.state, self.on_step, f"{self.prefix}{name}.")

    def __getitem__(self, name: str) -> Tensor:
        self.on_step()
        return self.state[self.prefix + name].float()

    def has(self, name: str) -> bool:
        """Return whether there is such a layer."""
        return f"{self.prefix}{name}.weight" in self.state

    def linear(self, name: str, x: Float[Tensor, "*n c"]) -> Float[Tensor, "*n d"]:
        """Apply a linear layer, or a convolution of 1x1."""
        return F.linear(x, self[f"{name}.weight"].flatten(1), self[f"{name}.bias"])

    def norm(self, name: str, x: Float[Tensor, "*n c"], eps: float = 1e-5) -> Float[Tensor, "*n c"]:
        """Apply a layer norm."""
        return F.layer_norm(x, x.shape[-1:], self[f"{name}.weight"], self[f"{name}.bias"], eps)

    def conv(self, name: str, x: Float[Tensor, "H W c"], stride: int = 1, padding: int = 0) -> Float[Tensor, "h w d"]:
        """Apply a convolution, which may be depthwise."""
        weight = self[f"{name}.weight"]
        planes = x[None].permute(0, 3, 1, 2)
        groups = x.shape[-1] // weight.shape[1]
        return F.conv2d(planes, weight, self[f"{name}.bias"], stride, padding, groups=groups)[0].permute(1, 2, 0)

    def doubled(self, name: str, x: Float[Tensor, "h w c"]) -> Float[Tensor, "H W d"]:
        """Apply a transposed convolution of 2x2."""
        blocks = (x @ self[f"{name}.weight"].permute(0, 2, 3, 1).flatten(1)).unflatten(2, (2, 2, -1))
        return blocks.transpose(1, 2).flatten(2, 3).flatten(0, 1) + self[f"{name}.bias"]

    def mlp(
        self, name: str, x: Float[Tensor, "*n c"], activation: Callable[[Tensor], Tensor] = F.relu
    ) -> Float[Tensor, "*n d"]:
        """Apply two or three linear layers."""
        x = activation(self.linear(f"{name}.proj_in", x))
        if self.has(f"{name}.layers.0"):
            x = activation(self.linear(f"{name}.layers.0", x))
        return self.linear(f"{name}.proj_out", x)


def attend(
    query: Float[Tensor, "b n c"], key: Float[Tensor, "b m c"], value: Float[Tensor, "b m c"], num_heads: int
) -> Float[Tensor, "b n c"]:
    """Apply multi-head attention."""
    query, key, value = (each.unflatten(2, (num_heads, -1)).transpose(1, 2) for each in (query, key, value))
    return F.scaled_dot_product_attention(query, key, value).transpose(1, 2).flatten(2)
