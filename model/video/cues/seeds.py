"""Seeds: rough masks of the objects to segment. Strong motion is one; these serve where a chunk has none."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area
from model.masks.shapes import Image
from model.video.background import VISIBLE_CHANGE, difference, match_exposure
from model.video.chunk import Chunk, Networks
from model.video.cues.fusion import propagate_keyframes
from model.video.cues.objectness import ObjectnessPrior
from model.video.masks import Cue, mask_area, motion_reliability, otsu_threshold, recentre

_MIN_CHANGED_FRACTION = 0.25  # of an object's pixels; somebody who passes a parked car covers less of it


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
