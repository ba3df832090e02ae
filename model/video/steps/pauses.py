"""The step that keeps the mask of an object while it stands still, without DINOv2."""

from __future__ import annotations

from dataclasses import dataclass, replace

from model.video.cues.pause_filling import PauseFilling
from model.video.steps.base import Context, Estimate, Step


@dataclass(frozen=True)
class FillPauses(Step):
    """Propagates the seeds through a pause by optical flow, which needs no features."""

    filling: PauseFilling

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        return replace(estimate, coarse=self.filling.fill(context.scene.chunk, estimate.coarse))
