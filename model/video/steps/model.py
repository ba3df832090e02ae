"""The step that fuses the masks with those of a model of the default training."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import ClassVar

import torch

from model.errors import InputError
from model.methods.base import Method
from model.video.chunk import Networks
from model.video.cues.trained import TrainedCue
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Context, Estimate, Step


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


def model_of(networks: Networks) -> Method:
    """Return the model of the default training; raises InputError if there is none."""
    if networks.cue is None:
        raise InputError("the pipeline Guided got no model: set Networks.cue, or choose another preset")
    return networks.cue
