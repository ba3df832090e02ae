"""Fit a small network to a single clip, so that it takes over what masks from motion have in common.

Masks from motion err from frame to frame: a leg that rests is missing, a shadow is too much. But the object looks alike
in all frames, and a network that sees only colours can not learn errors that come and go.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F
from torch.optim.adamw import adamw

from model.errors import InputError
from model.images import IMAGENET_MEAN, IMAGENET_STD
from model.losses.soft_iou import soft_iou
from model.networks.unet import BlockUNet
from model.precision import computes_bfloat16
from model.refinement import asymmetric_loss

_JITTER = (0.2, 20.0)  # of contrast, as a share; of brightness, in levels of 255
_NUM_LEVELS = 256
_LEAST_SIDE = 32  # the U-Net halves five times


@dataclass(frozen=True, kw_only=True)
class FitOptions:
    """How a network is fitted to a clip.

    num_frames: that it learns from, evenly spread; up to twice as many of a longer clip. first_steps: on masks from
        motion. second_steps: on what the first round made of them, after refinement by the image.
    first_scale: of the images' sides in the first round; reduced ones take half of the time, and the masks are better
        than with large ones on four of five DAVIS sequences.
    """

    num_frames: int = 32
    first_steps: int = 150
    second_steps: int = 75
    first_scale: float = 0.75
    batch_size: int = 4
    learning_rate: float = 2e-3
    base_channels: int = 16
    seed: int = 0

    def __post_init__(self) -> None:
        if min(self.num_frames, self.first_steps, self.batch_size, self.base_channels) < 1 or self.second_steps < 0:
            raise InputError(f"{self}: expected at least 1 of each, and 0 or more second_steps")


class ClipNetwork(nn.Module):
    """A U-Net from the colours of a frame to a soft mask."""

    mean: Tensor
    std: Tensor

    def __init__(self, base_channels: int) -> None:
        super().__init__()
        self.network = BlockUNet(base_channels=base_channels, in_channels=3)
        self.register_buffer("mean", torch.tensor(IMAGENET_MEAN).view(3, 1, 1))
        self.register_buffer("std", torch.tensor(IMAGENET_STD).view(3, 1, 1))

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> Float[Tensor, "b h w"]:
        """Return how likely each pixel is foreground; images are RGB in 0..255."""
        logits, _ = self.network((images - self.mean) / self.std)
        return logits[:, 0].float().sigmoid()


def fit_clip(
    network: ClipNetwork,
    images: UInt8[Tensor, "n 3 h w"],
    targets: Float[Tensor, "n h w"],
    options: FitOptions,
    *,
    num_steps: int,
    scale: float = 1.0,
    weights: Float[Tensor, " n"] | None = None,
    on_step: Callable[[], None] = lambda: None,
) -> None:
    """Train ``network`` on soft masks; the same arguments give the same network.

    scale: of the images' sides while it learns. weights: how often each image is learnt from, relative to the others;
    all alike when None.
    """
    device = images.device
    size = tuple(max(_LEAST_SIDE, _LEAST_SIDE * round(scale * side / _LEAST_SIDE)) for side in images.shape[-2:])
    if size != images.shape[-2:]:
        images = F.interpolate(images.float(), size=size, mode="area").byte()
        targets = F.interpolate(targets[:, None], size=size, mode="area")[:, 0]
    weights = torch.ones(len(images)) if weights is None else weights
    generator = torch.Generator().manual_seed(options.seed)
    optimiser = LightAdamW(network.parameters())
    network.train()
    for step in range(num_steps):
        chosen = torch.multinomial(weights, options.batch_size, replacement=True, generator=generator)
        contrast, brightness = torch.rand(2, options.batch_size, 3, 1, 1, generator=generator).sub(0.5).to(device)
        image = images[chosen].float() * (1 + _JITTER[0] * contrast) + _JITTER[1] * brightness
        target = targets[chosen]
        if torch.rand((), generator=generator) < 0.5:
            image, target = image.flip(-1), target.flip(-1)
        with torch.autocast(device.type, dtype=torch.bfloat16, enabled=computes_bfloat16(device)):
            found = network(image)
        mask_loss(found.float(), target).backward()
        optimiser.step(options.learning_rate * (1 + math.cos(math.pi * step / num_steps)) / 2)
        on_step()
    network.eval()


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
    optimiser = LightAdamW(parameters)
    for step in range(num_steps):
        with torch.enable_grad():
            loss = loss_at_step(step)
            loss.backward()
        if max_grad_norm is not None:
            nn.utils.clip_grad_norm_(parameters, max_grad_norm)
        warmup = min(1, (step + 1) / warmup_steps)
        optimiser.step(warmup * learning_rate * (1 + math.cos(math.pi * step / num_steps)) / 2)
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


class LightAdamW:
    """``torch.optim.AdamW`` without its class, whose first use imports torch's compiler: 3 to 5 seconds on a CPU."""

    def __init__(self, parameters: Iterable[Tensor] | nn.Module) -> None:
        self._parameters = list(parameters.parameters() if isinstance(parameters, nn.Module) else parameters)
        self._means = [torch.zeros_like(parameter) for parameter in self._parameters]
        self._squares = [torch.zeros_like(parameter) for parameter in self._parameters]
        self._steps = [torch.zeros((), device=parameter.device) for parameter in self._parameters]

    @torch.no_grad()
    def step(self, learning_rate: float) -> None:
        """Move every parameter along its gradient, and forget the gradients."""
        adamw(
            self._parameters,
            [parameter.grad for parameter in self._parameters if parameter.grad is not None],
            self._means,
            self._squares,
            [],
            self._steps,
            fused=True,
            amsgrad=False,
            beta1=0.9,
            beta2=0.999,
            lr=learning_rate,
            weight_decay=0.01,
            eps=1e-8,
            maximize=False,
        )
        for parameter in self._parameters:
            parameter.grad = None


def mask_loss(found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
    """Return the loss of refinement plus half of one minus the soft IoU.

    What is missing costs twice as much as what is too much: parts of an object that rest are missing from masks that
    motion gave, and the network shall not learn to leave them out.
    """
    return asymmetric_loss(found, target) + 0.5 * (1 - soft_iou(found, target)).mean()


def otsu_threshold(soft: Float[Tensor, "*n"]) -> float:
    """Return the threshold in 0..1 that best parts the values in two (Otsu, 1979).

    The fitted network may be sure of the background and unsure of the object, so 0.5 would lose it on some clips.
    """
    counts = torch.histc(soft.float(), _NUM_LEVELS, 0, 1).double()
    levels = (torch.arange(_NUM_LEVELS, dtype=torch.float64, device=soft.device) + 0.5) / _NUM_LEVELS
    below = counts.cumsum(0) / counts.sum()
    mean_below = (counts * levels).cumsum(0) / counts.sum()
    between = (mean_below[-1] * below - mean_below).square() / (below * (1 - below)).clamp_min(1e-12)
    return float(levels[between[:-1].argmax()] + 0.5 / _NUM_LEVELS)


def centred(soft: Float[Tensor, "*n"], threshold: float) -> Float[Tensor, "*n"]:
    """Stretch soft masks so that ``threshold`` becomes 0.5, while 0 and 1 stay."""
    below, above = 0.5 * soft / threshold, 0.5 + 0.5 * (soft - threshold) / (1 - threshold)
    return torch.where(soft < threshold, below, above)
