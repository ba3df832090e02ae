"""The training loop and the loss for small networks: per-clip self-training, and the bundled checkpoints."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.optim.adamw import adamw

from model.refinement import asymmetric_loss
from model.segments import soft_iou

_ADAMW: dict[str, Any] = {
    "beta1": 0.9,
    "beta2": 0.999,
    "weight_decay": 0.01,
    "eps": 1e-8,
    "amsgrad": False,
    "maximize": False,
    "fused": True,
}


def fit(
    parameters: Iterable[Tensor],
    loss_at_step: Callable[[int], Tensor],
    *,
    num_steps: int,
    learning_rate: float,
    warmup_steps: int = 1,
    max_grad_norm: float | None = None,
    on_step: Callable[[int, Tensor], None] = lambda step, loss: None,
) -> None:
    """Minimise a loss with AdamW (weight decay 0.01) and a cosine learning rate schedule.

    Args:
        parameters: the tensors to optimise. The loss must depend on all of them.
        loss_at_step: samples a batch for the given step and returns its loss.
        num_steps: number of updates.
        learning_rate: peak learning rate.
        warmup_steps: the rate rises linearly over this many updates; 1 starts at the peak.
        max_grad_norm: clip the gradient to this norm.
        on_step: called after each update with the step and its loss.
    """
    parameters = list(parameters)
    means = [torch.zeros_like(parameter) for parameter in parameters]
    squares = [torch.zeros_like(parameter) for parameter in parameters]
    steps = [torch.zeros((), device=parameter.device) for parameter in parameters]
    for step in range(num_steps):
        with torch.enable_grad():
            loss = loss_at_step(step)
            loss.backward()
        if max_grad_norm is not None:
            nn.utils.clip_grad_norm_(parameters, max_grad_norm)
        warmup = min(1, (step + 1) / warmup_steps)
        rate = warmup * learning_rate * (1 + math.cos(math.pi * step / num_steps)) / 2
        gradients = [parameter.grad for parameter in parameters if parameter.grad is not None]
        with torch.no_grad():  # the class torch.optim.AdamW would spend seconds on importing torch's compiler
            adamw(parameters, gradients, means, squares, [], steps, lr=rate, **_ADAMW)
        for parameter in parameters:
            parameter.grad = None
        on_step(step, loss.detach())


@contextmanager
def seeded(seed: int, device: torch.device | str = "cpu") -> Iterator[None]:
    """Seed torch's global generators of the CPU and of ``device`` for a block, and restore them afterwards.

    Unlike ``torch.random.fork_rng``, this initialises no other CUDA device, which would fail with a broken driver.
    """
    generators = [torch.default_generator]
    if torch.device(device).type == "cuda" and torch.cuda.is_initialized():
        generators.append(torch.cuda.default_generators[torch.device(device).index or torch.cuda.current_device()])
    states = [generator.get_state() for generator in generators]
    try:
        for generator in generators:
            generator.manual_seed(seed)
        yield
    finally:
        for generator, state in zip(generators, states, strict=True):
            generator.set_state(state)


def mask_loss(found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
    """Return the asymmetric loss of RCF's refinement stage plus half of one minus the soft IoU.

    A false negative costs twice as much as a false positive. Motion masks miss the stationary parts of an object, and
    the network should not learn to leave them out.
    """
    return asymmetric_loss(found, target) + 0.5 * (1 - soft_iou(found, target)).mean()
