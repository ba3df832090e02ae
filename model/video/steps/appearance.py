"""The steps that turn seeds into whole objects by their appearance, and that apply a trained model."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import InputError
from model.masks.soft import resize_mask
from model.memory import return_free_memory
from model.methods.base import Method
from model.video.cache import cached
from model.video.chunk import Chunk, Networks
from model.video.cues.colour import ColourSelfTraining
from model.video.cues.fusion import Fusion
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.self_training import SelfTraining
from model.video.cues.subject import SubjectSelection
from model.video.cues.trained import TrainedCue
from model.video.keyframes import Keyframes
from model.video.masks import Cue, mask_area, motion_reliability
from model.video.refinement import Refinement
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Context, Estimate, Step


@dataclass(frozen=True, kw_only=True)
class CompleteByAppearance(Step):
    """Fuses the seeds with the objectness prior and a self-trained head. Without seeds, DINOv2 does not run."""

    duration: ClassVar[int] = 12

    prior: ObjectnessPrior
    self_training: SelfTraining | None
    fusion: Fusion
    refinement: Refinement | None
    uses_both_heads: bool
    """Whether a user's model is averaged with the objectness head."""
    is_diffused: bool
    """Whether the objectness is diffused over similar patches."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        if not estimate.coarse.any():
            return estimate
        chunk = context.scene.chunk
        networks = context.networks
        keyframes = self.prior.around(chunk, estimate.coarse, networks, context.on_progress)
        if self.uses_both_heads:
            keyframes = keyframes.with_both_heads()
        read = replace(keyframes, trained=None)  # so that models share the result unless ``uses_both_heads``
        inputs = (chunk.key, self, estimate.coarse, estimate.seed_probability, read, networks.refiner)
        fused = cached(networks.cache, inputs, lambda: self._fuse(chunk, estimate, read, networks))
        warning = estimate.warning or keyframes.warning
        return replace(
            estimate, coarse=fused, corrected=None, seed_probability=None, keyframes=keyframes, warning=warning
        )

    def _fuse(self, chunk: Chunk, seeds: Estimate, keyframes: Keyframes, networks: Networks) -> Float[Tensor, "t h w"]:
        motion = Cue(seeds.coarse, motion_reliability(mask_area(seeds.coarse)))
        objectness = self.prior.cue(keyframes, motion, is_diffused=self.is_diffused)
        cues = [objectness]
        if training := self.self_training:
            cues += training.cues(chunk, keyframes, objectness, motion, self.prior, self.refinement, networks)
        return_free_memory()
        evidence = motion if seeds.seed_probability is None else Cue(seeds.seed_probability, motion.weight)
        return self.fusion.fuse(evidence, cues, keyframes.indices, chunk.flow)


@dataclass(frozen=True)
class CompleteByColour(Step):
    """Averages the seeds with a U-Net that is self-trained on their colours."""

    duration: ClassVar[int] = 12

    training: ColourSelfTraining

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        if not estimate.coarse.any():
            return estimate
        images = context.scene.chunk.images
        completed = self.training.complete(images, estimate.coarse, context.networks.device, context.on_progress)
        return replace(estimate, coarse=completed)


@dataclass(frozen=True)
class ApplyModel(Step):
    """Fuses the coarse masks with the model's. With a static camera, they then become the prior of the plate."""

    duration: ClassVar[int] = 2

    cue: TrainedCue

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        networks = context.networks
        inputs = (model_of(networks), estimate.keyframes, networks.cache)
        if scene.first_subtraction is None:
            masks = self.cue.correct(scene.chunk, estimate.found.masks, *inputs)
            return replace(estimate, corrected=replace(estimate.found, masks=masks))
        cue = self.cue
        if estimate.keyframes and estimate.keyframes.trained is not None:  # a prior needs no further frames
            cue = replace(cue, interval_seconds=len(scene.chunk) / scene.chunk.frame_rate)
        masks = cue.correct(scene.chunk, ProbabilitySpool(estimate.coarse), *inputs)
        return replace(estimate, coarse=torch.stack(list(masks.groups())))


@dataclass(frozen=True)
class KeepSubject(Step):
    """Removes everything but the main subject of the shot."""

    duration: ClassVar[int] = 1

    selection: SubjectSelection

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        masks = estimate.coarse
        if found := estimate.corrected:
            masks = torch.stack([resize_mask(each, scene.motion.size) for each in found.masks.groups()])
        inputs = (scene.motion.masks, estimate.keyframes, scene.chunk.flow, scene.chunk.frame_rate)
        return replace(estimate, coarse=self.selection.select(masks, *inputs), corrected=None)


def model_of(networks: Networks) -> Method:
    """Return the model of the default training; raises InputError if there is none."""
    if networks.cue is None:
        raise InputError("the pipeline Guided got no model: set Networks.cue, or choose another preset")
    return networks.cue
