"""The first steps of a plan, which find seeds: rough masks of the objects to segment."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area
from model.masks.shapes import Image, Mask
from model.video.background import VISIBLE_CHANGE, difference, match_exposure
from model.video.cues.background_subtraction import confirmed_motion
from model.video.cues.fusion import propagate_keyframes
from model.video.cues.in_place import bodies, turning
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.pause_filling import PauseFilling
from model.video.cues.proposals import spread
from model.video.masks import otsu_threshold, recentre
from model.video.steps.base import Context, Estimate, Step
from model.video.tracking.detection import detect

_NUM_PLACES = 3  # keyframes in which an object must have the same place
_MIN_CHANGED_FRACTION = 0.25  # of an object's pixels; somebody who passes a parked car covers less of it


@dataclass(frozen=True)
class SeedFromMotion(Step):
    """Takes the masks of the motion network."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=context.scene.motion.masks)


@dataclass(frozen=True)
class SeedFromPlate(Step):
    """Takes the first background subtraction, and the motion that touches its masks.

    Where only one of them sees an object, appearance decides.
    """

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        assert scene.first_subtraction
        motion, change = confirmed_motion(scene.motion.masks, scene.first_subtraction)
        union = torch.maximum(motion, change)
        return replace(estimate, coarse=union * bool((union > 0.5).any()), seed_probability=(motion + change) / 2)


@dataclass(frozen=True)
class SeedFromObjectness(Step):
    """Takes every object, whether it moves or not: the objectness of whole keyframes, cut at Otsu's threshold."""

    prior: ObjectnessPrior

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        chunk = context.scene.chunk
        indices = self.prior.keyframes(chunk)
        keyframes = self.prior.whole_frames(chunk, indices, context.scene.motion.size, context.networks)
        objectness = keyframes.to_masks(keyframes.objectness)
        threshold = min(max(otsu_threshold(objectness), self.prior.min_stationary_threshold), 0.5)
        return replace(estimate, coarse=propagate_keyframes(recentre(objectness, threshold), indices, chunk.flow))


@dataclass(frozen=True)
class SeedInPlace(Step):
    """Adds the whole of the large objects that move in place."""

    prior: ObjectnessPrior

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        if not estimate.coarse.any():
            return estimate
        chunk = context.scene.chunk
        motion = context.scene.motion
        prior = replace(self.prior, num_patches=self.prior.num_patches // 2)

        def objects_in(frame: int) -> Mask:
            keyframes = prior.whole_frames(chunk, [frame], motion.size, context.networks)
            return np.asarray(keyframes.to_masks(keyframes.objectness)[0] > 0.5)

        def count(mask: Mask) -> int:
            return len(detect(resize_area(chunk.images[0], mask.shape), mask, context.networks.close_ups, 0.0).boxes)

        objects = map(objects_in, spread(range(len(chunk)), _NUM_PLACES))
        found = [*bodies(objects, estimate.coarse.numpy() > 0.5, count), *turning(motion.masks.numpy(), chunk.flow)]
        if not found:
            return estimate
        added = torch.from_numpy(np.any(found, 0)).float()
        known = estimate.seed_probability
        sure = None if known is None else known.maximum(added)
        return replace(
            estimate, coarse=estimate.coarse.maximum(added), seed_probability=sure, in_place=added.numpy() > 0
        )


@dataclass(frozen=True)
class KeepChangedSeeds(Step):
    """Removes the seeds that look the same in all stills of a static camera's burst."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=changed_objects(estimate.coarse, context.scene.chunk.images))


@dataclass(frozen=True)
class KeepConfirmedSeeds(Step):
    """Removes the seeds in which the first background subtraction sees nothing."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        assert context.scene.first_subtraction
        return replace(estimate, coarse=confirmed_motion(estimate.coarse, context.scene.first_subtraction)[0])


@dataclass(frozen=True)
class FillPauses(Step):
    """Propagates the seeds through a pause by optical flow, which needs no features."""

    filling: PauseFilling

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=self.filling.fill(context.scene.chunk, estimate.coarse))


def changed_objects(objects: Float[Tensor, "t h w"], stills: Sequence[Image]) -> Float[Tensor, "t h w"]:
    """Return the objects of a static camera's burst without those that look the same in all stills."""
    small = [resize_area(still, objects.shape[1:]) for still in stills]
    kept = []
    for soft, image in zip(objects, small, strict=True):
        change = np.max([difference(image, match_exposure(other, image)) for other in small], 0) > VISIBLE_CHANGE
        labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))[1]
        is_changed = np.bincount(labels.ravel(), change.ravel()) >= _MIN_CHANGED_FRACTION * np.bincount(labels.ravel())
        is_changed[0] = True  # the background keeps its low probabilities
        kept.append(soft * torch.from_numpy(is_changed[labels]))
    return torch.stack(kept)
