"""The steps that fuse the masks with those of a model of the default training."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, replace
from typing import ClassVar

import torch

from model.errors import InputError
from model.methods import Method
from model.video._chunk import Networks
from model.video._spool import ProbabilitySpool
from model.video._steps.base import Context, Estimate, Step
from model.video._steps.ids import track
from model.video.cues.trained import TrainedCue
from model.video.tracking.multi_object import MultiObjectTracking


@dataclass(frozen=True)
class ApplyModel(Step):
    """Fuses the masks with the model's. Scenery is removed first, as it was from the model's pseudo-labels."""

    duration: ClassVar[int] = 2

    cue: TrainedCue
    tracking: MultiObjectTracking

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        found = estimate.found
        masks = found.masks
        if found.sharp_frames:
            tracks = track(self.tracking, estimate, context.scene, context.networks).tracks
            tracked = zip(masks.groups(), tracks.ids, strict=True)
            masks = ProbabilitySpool(mask * (torch.from_numpy(ids > 0) | (mask <= 0.5)) for mask, ids in tracked)
        masks = _fused(self.cue, masks, found.sharp_frames, estimate, context)
        return replace(estimate, corrected=replace(found, masks=masks))


@dataclass(frozen=True)
class ApplyModelToSamples(Step):
    """Fuses the coarse masks of the samples with the model's, before the plate is made of them."""

    duration: ClassVar[int] = 2

    cue: TrainedCue

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        masks = _fused(self.cue, ProbabilitySpool(estimate.coarse), (), estimate, context)
        return replace(estimate, coarse=torch.stack(list(masks.groups())))


def _fused(
    cue: TrainedCue, masks: ProbabilitySpool, sharp: Container[int], estimate: Estimate, context: Context
) -> ProbabilitySpool:
    networks = context.networks
    return cue.correct(context.scene.chunk, masks, sharp, model_of(networks), estimate.keyframes, networks.cache)


def model_of(networks: Networks) -> Method:
    """Return the model of the default training; raises InputError if there is none."""
    if networks.cue is None:
        raise InputError("the pipeline Guided got no model: set Networks.cue, or choose another preset")
    return networks.cue
