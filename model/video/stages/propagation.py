"""Propagation: warps the masks of keyframes to all other frames with optical flow."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise

import torch
from jaxtyping import Float
from torch import Tensor

from model.video._chunk import Chunk, Stage
from model.video._flow import ChunkFlow
from model.video._masks import Cue, logit_mean


@dataclass(frozen=True, kw_only=True)
class Propagation(Stage):
    """Adds the cue ``appearance``: the fused keyframe cues, extended to every frame."""

    weight_factor: float = 0.5
    """Factor on the cues' total weight. They come from the same features, and warping displaces their edges."""

    def run(self, chunk: Chunk) -> None:
        """Propagate the keyframe cues, if there are any."""
        if chunk.keyframes is not None:
            cues = chunk.keyframes.cues.values()
            masks = propagate_keyframes(logit_mean(cues), chunk.keyframes.indices, chunk.flow)
            chunk.cues["appearance"] = Cue(masks, self.weight_factor * sum(float(cue.weight) for cue in cues))


def propagate_keyframes(masks: Float[Tensor, "n h w"], indices: list[int], flow: ChunkFlow) -> Float[Tensor, "t h w"]:
    """Return a mask for every frame, given those of the frames ``indices``, which begin with 0.

    A frame between two keyframes gets both warped masks, weighted by temporal distance and by visibility.
    """
    result = torch.zeros(len(flow), *masks.shape[1:])
    result[indices] = masks
    for (before, after), (first, second) in zip(pairwise(indices), pairwise(masks), strict=True):
        forward = _warp_along(first, range(before, after - 1), flow)
        backward = _warp_along(second, range(after, before + 1, -1), flow)[::-1]
        for offset, ((mask, visible), (other, other_visible)) in enumerate(zip(forward, backward, strict=True), 1):
            weight = offset / (after - before)
            total = (1 - weight) * visible + weight * other_visible
            result[before + offset] = ((1 - weight) * mask + weight * other) / total.clamp_min(1e-3)
    for frame in range(indices[-1] + 1, len(flow)):
        result[frame] = flow.propagate(result[frame - 1], frame - 1, 1)
    return result.clamp(0, 1)


def _warp_along(mask: Float[Tensor, "h w"], frames: range, flow: ChunkFlow) -> list[tuple[Tensor, Tensor]]:
    """Return the mask after each step, together with the pixels that were never occluded on the way."""
    steps, visible = [], torch.ones_like(mask)
    for frame in frames:
        mask, visible = flow.propagate(mask, frame, frames.step), flow.propagate(visible, frame, frames.step)
        steps.append((mask, visible))
    return steps
