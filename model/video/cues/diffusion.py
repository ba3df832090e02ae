"""Feature diffusion: a random walk on the graph of DINOv2 patches makes a mask uniform within each object."""

from __future__ import annotations

import math
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F


@dataclass(frozen=True, kw_only=True)
class FeatureDiffusion:
    """Replaces each patch's probability by the mean over the patches that look like it.

    Reflections, smoke and shadows resemble the water, air and ground around them, so the background dilutes them. The
    patches of an object resemble only each other.
    """

    temperature: float = 0.1
    """Of the softmax over cosine similarities that gives the transition probabilities."""
    num_steps: int = 3
    """Steps of the walk."""
    gain: float = 3.0
    """Factor on the logits afterwards, because averaging draws all probabilities towards their mean."""
    label_temperature: float = 0.17
    """The temperature for pseudo-labels, whose features are centred so that what the whole scene shares is ignored."""
    label_threshold: float = 0.33
    """The mean of pseudo-labels that becomes probability 0.5."""

    def diffuse(
        self,
        masks: Float[Tensor, "n rows columns"],
        features: Float[Tensor, "n c rows columns"],
        *,
        are_labels: bool = False,
    ) -> Float[Tensor, "n rows columns"]:
        """Return the diffused masks, on the CPU. Walking across neighbouring keyframes too gained nothing."""
        results = torch.empty(len(masks), masks[0].numel())  # a list would fragment the heap
        mean = features.mean((0, 2, 3), dtype=torch.float32)[:, None] if are_labels else 0.0
        temperature, threshold = (
            (self.label_temperature, self.label_threshold) if are_labels else (self.temperature, 0.5)
        )
        for result, mask, patches in zip(results, masks.flatten(1), features.flatten(2), strict=True):
            unit = F.normalize(patches.float() - mean, dim=0)
            transitions = torch.softmax(unit.T @ unit / temperature, 1)
            walked = mask.to(unit.device)
            for _ in range(self.num_steps):
                walked = transitions @ walked
            result[:] = walked.cpu()
        logits = torch.logit(results, 1e-4) - math.log(threshold / (1 - threshold))
        return torch.sigmoid(self.gain * logits).view_as(masks)
