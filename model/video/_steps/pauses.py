"""The steps that keep the mask of an object while it stands still."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import ClassVar

from model.video._spool import ProbabilitySpool
from model.video._steps.base import Context, Estimate, Step
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.pause_filling import PauseFilling
from model.video.cues.paused_objects import PausedObjects, remembered


@dataclass(frozen=True)
class AddPausedObjects(Step):
    """Adds what moves at another time of the shot, in the frames that have no plate of a static camera."""

    duration: ClassVar[int] = 2

    matching: PausedObjects
    prior: ObjectnessPrior

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        chunk = context.scene.chunk
        found = estimate.found
        sharp = found.sharp_frames
        without_plate = (found.masks.group(frame) for frame in range(len(chunk)) if frame not in sharp)
        if not any(context.memory or mask.max() > 0.5 for mask in without_plate):
            return replace(estimate, corrected=found)
        indices = self.matching.keyframes(chunk)
        whole = self.prior.whole_frames(chunk, indices, context.scene.motion.size, context.networks).with_both_heads()
        completed = enumerate(self.matching.add(chunk, found.masks, whole, context.memory))
        masks = ProbabilitySpool(found.masks.group(frame) if frame in sharp else mask for frame, mask in completed)
        return replace(
            estimate,
            corrected=replace(found, masks=masks),
            keyframes=estimate.keyframes or whole,
            references=remembered(whole, masks),
        )


@dataclass(frozen=True)
class FillPauses(Step):
    """Propagates the seeds through a pause by optical flow, which needs no features."""

    filling: PauseFilling

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=self.filling.fill(context.scene.chunk, estimate.coarse))
