"""Seeds: rough masks of the objects to segment. Strong motion is one; these serve where a chunk has none."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks import Image, resize_area
from model.video._chunk import Chunk, Networks
from model.video._masks import Cue, logit_mean, mask_area, motion_reliability, otsu_threshold, recentre
from model.video.background import VISIBLE_CHANGE, difference, match_exposure
from model.video.cues.fusion import propagate_keyframes
from model.video.cues.objectness import ObjectnessPrior

_MIN_CHANGED_FRACTION = 0.25  # of an object's pixels; somebody who passes a parked car covers less of it
_ADVICE = "run it again with --resting, which also segments stationary objects"
_WEAK = "the motion is weak, so the masks rest on appearance: check them in gwm review, as the object may be stationary"
_TOO_WEAK = f"an object was seen, but its motion is too weak to tell it from the camera's: if it moves, {_ADVICE}"


@dataclass(frozen=True, kw_only=True, eq=False)
class Seeds:
    """Soft masks for every frame; all zero if there is nothing to segment."""

    masks: Float[Tensor, "t h w"]
    probability: Float[Tensor, "t h w"] | None = None
    """How sure their sources are, if that is less than ``masks`` says."""
    is_weak: bool = False
    warning: str | None = None

    @cached_property
    def cue(self) -> Cue:
        """The masks, with a low weight in the frames in which an object pauses."""
        return Cue(self.masks, motion_reliability(mask_area(self.masks)))

    @property
    def evidence(self) -> Cue:
        """What the seeds contribute to the fusion."""
        return self.cue if self.probability is None else Cue(self.probability, self.cue.weight)


def agreeing(first: Float[Tensor, "t h w"], second: Float[Tensor, "t h w"]) -> Seeds:
    """Return the union of two sources as seeds. Where only one of them sees an object, appearance decides."""
    masks = torch.maximum(first, second)
    return Seeds(masks=masks * bool((masks > 0.5).any()), probability=(first + second) / 2)


def stationary_objects(chunk: Chunk, size: tuple[int, int], prior: ObjectnessPrior, networks: Networks) -> Seeds:
    """Return every object, whether it moves or not: the objectness of whole keyframes, cut at Otsu's threshold."""
    keyframes = prior.whole_frames(chunk, prior.keyframes(chunk), size, networks)
    objectness = keyframes.to_masks(keyframes.objectness)
    threshold = min(max(otsu_threshold(objectness), prior.min_stationary_threshold), 0.5)
    return Seeds(masks=propagate_keyframes(recentre(objectness, threshold), keyframes.indices, chunk.flow))


def changed_objects(objects: Seeds, stills: Sequence[Image]) -> Seeds:
    """Return the objects of a static camera's burst without those that look the same in all stills."""
    small = [resize_area(still, objects.masks.shape[1:]) for still in stills]
    kept = []
    for soft, image in zip(objects.masks, small, strict=True):
        change = np.max([difference(image, match_exposure(other, image)) for other in small], 0) > VISIBLE_CHANGE
        labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))[1]
        is_changed = np.bincount(labels.ravel(), change.ravel()) >= _MIN_CHANGED_FRACTION * np.bincount(labels.ravel())
        is_changed[0] = True  # the background keeps its low probabilities
        kept.append(soft * torch.from_numpy(is_changed[labels]))
    return Seeds(masks=torch.stack(kept))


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
