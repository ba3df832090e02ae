"""The steps that keep the mask of an object while it stands still."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from model.video._chunk import Reference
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
        without_plate = [frame for frame in range(len(chunk)) if frame not in sharp]
        has_objects = any(found.masks.group(frame).max() > 0.5 for frame in without_plate)
        if without_plate and not has_objects:  # DINOv2 runs only if there is a memory, so any counts
            estimate = replace(estimate, needs_memory=bool)
        if not (has_objects or estimate.needs_memory(context.memory)):
            return replace(estimate, corrected=found)
        indices = self.matching.keyframes(chunk)
        whole = self.prior.whole_frames(chunk, indices, context.scene.motion.size, context.networks).with_both_heads()

        def completed(earlier: Sequence[Reference]) -> ProbabilitySpool:
            masks = enumerate(self.matching.add(chunk, found.masks, whole, earlier))
            return ProbabilitySpool(found.masks.group(frame) if frame in sharp else mask for frame, mask in masks)

        masks = found.masks
        if has_objects:
            masks = completed(())
            estimate = replace(estimate, needs_memory=self.matching._memory_test(whole, masks))
        if estimate.needs_memory(context.memory):
            masks = completed(context.memory)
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
