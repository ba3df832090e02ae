"""The test of weak motion of release 0.4.0. The default pipeline now uses ``model.video.Proposals``."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.video._chunk import Chunk, Networks
from model.video._masks import Cue, logit_mean
from model.video.cues.fusion import propagate_keyframes
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.seeds import Seeds

_ADVICE = "run it again with --resting, which also segments stationary objects"
_WEAK = "the motion is weak, so the masks rest on appearance: check them in gwm review, as the object may be stationary"
_TOO_WEAK = f"an object was seen, but its motion is too weak to tell it from the camera's: if it moves, {_ADVICE}"


@dataclass(frozen=True, kw_only=True)
class WeakMotion:
    """Accepts motion that could be noise or parallax if it lies on something that looks like an object."""

    num_keyframes: int = 8
    """Number of keyframes on which that is tested."""
    min_agreement: float = 0.84
    """The motion is confirmed if its fusion with the objectness exceeds this on ``min_agreement_area``."""
    min_agreement_area: float = 0.002
    """A fraction of the frame."""
    min_contrast: float = 0.08
    """It is also confirmed if its mean on the objects exceeds that elsewhere by this much. From half of this, an empty
    result gets a warning."""
    min_speed: float = 0.024
    """The contrast counts only on objects that outrun the scene by this fraction of the frame width per second."""

    def confirm(self, chunk: Chunk, weak: Float[Tensor, "t h w"], prior: ObjectnessPrior, networks: Networks) -> Seeds:
        """Return the objects on which the weak motion lies."""

        def objects_in(indices: list[int]) -> tuple[Float[Tensor, "n h w"], Float[Tensor, "n h w"]]:
            """Return the objectness fused with the motion, and the diffused objectness."""
            found = prior.whole_frames(chunk, indices, (weak.shape[1], weak.shape[2]), networks)
            agreement = logit_mean([Cue(found.to_masks(found.objectness)), Cue(weak[indices])])
            return agreement, found.to_masks(prior.diffusion.diffuse(found.objectness, found.features))

        indices = prior.keyframes(chunk)
        sample = indices[:: math.ceil(len(indices) / self.num_keyframes)]
        agreement, objects = objects_in(sample)
        speed = np.mean([chunk.flow.speed(mask, index, 1) for mask, index in zip(objects, sample, strict=True)])
        contrast = _contrast(weak[sample], objects > 0.5) if speed * chunk.frame_rate > self.min_speed else 0.0
        is_agreed = float(agreement.flatten(1).quantile(1 - self.min_agreement_area, 1).mean()) > self.min_agreement
        if is_agreed or contrast > self.min_contrast:
            agreement, objects = objects_in(indices)
            masks = propagate_keyframes(objects if contrast > self.min_contrast else agreement, indices, chunk.flow)
            return Seeds(masks=masks, is_weak=True, warning=_WEAK)
        return Seeds(masks=torch.zeros_like(weak), warning=_TOO_WEAK if contrast > self.min_contrast / 2 else None)


def _contrast(masks: Float[Tensor, "n h w"], regions: Bool[Tensor, "n h w"]) -> float:
    """Return by how much soft masks are higher inside their regions than outside; a frame without one counts as 0.

    This is the median over the frames, because parallax is strong only while the camera passes close to an object.
    """
    inside, outside = ((masks * part).sum((1, 2)) / part.sum((1, 2)) for part in (regions, ~regions))
    return float((inside - outside).nan_to_num(0.0).quantile(0.5))
