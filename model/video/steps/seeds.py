"""The first steps of a plan, which find seeds: rough masks of the objects to segment."""

from __future__ import annotations

from dataclasses import dataclass, replace

from model.video.cues.background_subtraction import confirmed_motion
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.seeds import Seeds, agreeing, changed_objects, stationary_objects
from model.video.steps.base import Context, Estimate, Step


@dataclass(frozen=True)
class SeedFromMotion(Step):
    """Takes the masks of the motion network."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=context.scene.motion.masks)


@dataclass(frozen=True)
class SeedFromPlate(Step):
    """Takes the first background subtraction, and the motion that touches its masks."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        assert scene.first_subtraction
        return _with_seeds(estimate, agreeing(*confirmed_motion(scene.motion.masks, scene.first_subtraction)))


@dataclass(frozen=True)
class SeedFromObjectness(Step):
    """Takes every object, whether it moves or not."""

    prior: ObjectnessPrior

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        return _with_seeds(estimate, stationary_objects(scene.chunk, scene.motion.size, self.prior, context.networks))


@dataclass(frozen=True)
class KeepChangedSeeds(Step):
    """Removes the seeds that look the same in all stills of a static camera's burst."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return _with_seeds(estimate, changed_objects(Seeds(masks=estimate.coarse), context.scene.chunk.images))


@dataclass(frozen=True)
class KeepConfirmedSeeds(Step):
    """Removes the seeds in which the first background subtraction sees nothing."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        assert context.scene.first_subtraction
        return replace(estimate, coarse=confirmed_motion(estimate.coarse, context.scene.first_subtraction)[0])


def _with_seeds(estimate: Estimate, seeds: Seeds) -> Estimate:
    return replace(estimate, coarse=seeds.masks, seed_probability=seeds.probability, warning=seeds.warning)
