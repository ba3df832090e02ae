"""Muon (Jordan et al., 2024) for convolution kernels, and AdamW for all other parameters.

Muon orthogonalises the momentum of each kernel, so that all directions in its channels learn at the same speed.
``torch.optim.Muon`` takes only matrices, and computes in bfloat16, which most CPUs emulate slowly.
"""

from __future__ import annotations

from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor

_MOMENTUM = 0.95
_NEWTON_SCHULZ = (3.4445, -4.775, 2.0315)
_ITERATIONS = 5
_ADAMW_RMS = 0.2  # updates are scaled to AdamW's size, so both share a learning rate (Liu et al., 2025)


class MuonAdamW(torch.optim.AdamW):
    """Takes the arguments and parameter groups of AdamW. ``step`` consumes the gradients of the kernels."""

    @torch.no_grad()
    def step(self, closure: None = None) -> Any:  # type: ignore[override]
        """Update all parameters that have a gradient."""
        for group in self.param_groups:
            for kernel in group["params"]:
                if kernel.ndim == 4 and kernel.grad is not None:
                    self._update(kernel, kernel.grad, group["lr"], group["weight_decay"])
                    kernel.grad = None  # so that AdamW skips it
        return super().step()

    def _update(self, kernel: Tensor, gradient: Tensor, rate: float, weight_decay: float) -> None:
        state = self.state[kernel]
        if not state:
            state.update(momentum=torch.zeros_like(kernel), step=torch.zeros(()))  # AdamW loads no state without a step
        nesterov = gradient.lerp(state["momentum"].lerp_(gradient, 1 - _MOMENTUM), _MOMENTUM)
        update = _orthogonalised(nesterov.flatten(1))
        kernel.mul_(1 - rate * weight_decay)
        kernel.sub_(update.reshape(kernel.shape), alpha=rate * _ADAMW_RMS * max(update.shape) ** 0.5)


def _orthogonalised(matrix: Float[Tensor, "m n"]) -> Float[Tensor, "m n"]:
    """Return the matrix with its singular values moved close to 1, by Newton-Schulz iterations."""
    if len(matrix) > matrix.shape[1]:
        return _orthogonalised(matrix.T).T
    linear, cubic, quintic = _NEWTON_SCHULZ
    x = matrix / matrix.norm().clamp_min(1e-7)
    for _ in range(_ITERATIONS):
        gram = x @ x.T
        x = linear * x + (cubic * gram + quintic * gram @ gram) @ x
    return x
