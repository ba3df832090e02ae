"""Fusion: warps the cues of keyframes to all other frames with optical flow, and averages them with the motion."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.video.flow import ChunkFlow
from model.video.masks import Cue, logit_mean, recentre


@dataclass(frozen=True, kw_only=True)
class Fusion:
    """Takes the weighted mean of motion and appearance in logit space. A learned fusion was 1.9 J worse.

    Appearance corrects the extent of what it recognises, but has no veto: a region that moves clearly and that the mean
    would remove keeps its motion mask.
    """

    appearance_factor: float = 0.5
    """Factor on the weights of the keyframe cues. They come from the same features, and warping displaces edges."""
    threshold: float = 0.4
    """The mean that becomes probability 0.5. It is below 0.5 because thin and stationary parts score lower."""
    clear_probability: float = 0.93
    """A connected region of the motion is clear if its median probability exceeds this."""
    min_kept: float = 0.5
    """It counts as removed if the mean keeps less than this fraction of it."""

    def fuse(
        self, motion: Cue, keyframe_cues: Sequence[Cue], indices: list[int], flow: ChunkFlow
    ) -> Float[Tensor, "t h w"]:
        """Return the foreground probability of every frame, given cues of the frames ``indices``."""
        weight = self.appearance_factor * sum(float(cue.weight) for cue in keyframe_cues)
        fused = torch.empty_like(motion.masks)
        for frame, appearance in enumerate(propagated(logit_mean(keyframe_cues), indices, flow)):
            fused[frame] = recentre(logit_mean([motion.at([frame]), Cue(appearance[None], weight)])[0], self.threshold)
            moving = motion.masks[frame].numpy()
            mask = fused[frame].numpy()
            labels = cv2.connectedComponents((moving > 0.5).view(np.uint8))[1]
            parts = (None, (moving > self.clear_probability).ravel(), (mask > 0.5).ravel())
            area, clear, kept = (np.bincount(labels.ravel(), part) for part in parts)
            is_vetoed = (2 * clear > area) & (kept < self.min_kept * area)
            np.copyto(mask, moving, where=is_vetoed[labels])
        return fused


def propagate_keyframes(masks: Float[Tensor, "n h w"], indices: list[int], flow: ChunkFlow) -> Float[Tensor, "t h w"]:
    """Return the masks of ``propagated`` as one tensor."""
    result = torch.empty(len(flow), *masks.shape[1:])
    for frame, mask in enumerate(propagated(masks, indices, flow)):
        result[frame] = mask
    return result


def propagated(masks: Float[Tensor, "n h w"], indices: list[int], flow: ChunkFlow) -> Iterator[Float[Tensor, "h w"]]:
    """Yield a mask for every frame, given those of the frames ``indices``, which begin with 0.

    A frame between two keyframes gets both warped masks, weighted by temporal distance and by visibility.
    """
    for (before, after), (first, second) in zip(pairwise(indices), pairwise(masks), strict=True):
        yield first.clamp(0, 1)
        forward = _warp_along(first, range(before, after - 1), flow)
        backward = _warp_along(second, range(after, before + 1, -1), flow)[::-1]
        for offset, ((mask, visible), (other, other_visible)) in enumerate(zip(forward, backward, strict=True), 1):
            weight = offset / (after - before)
            total = (1 - weight) * visible + weight * other_visible
            yield (((1 - weight) * mask + weight * other) / total.clamp_min(1e-3)).clamp(0, 1)
    yield from _to_the_end(masks[-1], indices[-1], flow)


def agreed_between(
    masks: Float[Tensor, "n h w"], indices: list[int], flow: ChunkFlow
) -> Iterator[Float[Tensor, "h w"]]:
    """Like ``propagated``, but yield the minimum of both warped masks.

    Between distant keyframes, that keeps what stands still, and drops the trails that fast objects leave.
    """
    for (before, after), (first, second) in zip(pairwise(indices), pairwise(masks), strict=True):
        yield first
        forward = _warp_along(first, range(before, after - 1), flow)
        backward = _warp_along(second, range(after, before + 1, -1), flow)[::-1]
        yield from (mask.minimum(other) for (mask, _), (other, _) in zip(forward, backward, strict=True))
    yield from _to_the_end(masks[-1], indices[-1], flow)


def _to_the_end(mask: Float[Tensor, "h w"], start: int, flow: ChunkFlow) -> Iterator[Float[Tensor, "h w"]]:
    yield mask.clamp(0, 1)
    for frame in range(start, len(flow) - 1):
        mask = flow.propagate(mask, frame, 1)
        yield mask.clamp(0, 1)


def _warp_along(mask: Float[Tensor, "h w"], frames: range, flow: ChunkFlow) -> list[Float[Tensor, "2 h w"]]:
    """Return the mask after each step, together with the pixels that were never occluded on the way."""
    steps = [torch.stack([mask, torch.ones_like(mask)])]
    for frame in frames:
        steps.append(flow.propagate(steps[-1], frame, frames.step))
    return steps[1:]
