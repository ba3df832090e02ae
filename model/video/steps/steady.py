"""The step that adds faint regions which travel steadily before a static camera."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import ClassVar

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.regions import Region
from model.masks.resize import resize_area, resize_linear
from model.video.change import changes
from model.video.cues.steady import SteadyRegions
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Context, Estimate, Step

_PROBABILITY = 0.9


@dataclass(frozen=True)
class AddSteadyRegions(Step):
    """Adds the regions of steady tracks in the frames in which the other cues have missed them."""

    duration: ClassVar[int] = 2

    regions: SteadyRegions

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        if (found := estimate.corrected) is None:  # a close-up, which is measured again
            return estimate
        chunk = context.scene.whole
        by_frame = defaultdict[int, list[Region]](list)
        for frames in (each.frames for each in chunk.camera.stretches if each.frames.start in found.sharp_frames):
            changed = zip(frames, changes(chunk.camera, frames, chunk.frame_rate), strict=True)
            for sighting in chain.from_iterable(self.regions.tracks(changed, chunk.frame_rate)):
                by_frame[sighting.frame].append(sighting.region)
        if not by_frame:
            return estimate
        size = tuple(side // 2 for side in chunk.camera.stretches[0].images[0].shape[:2])
        masks = (_with_regions(mask, by_frame[frame], size) for frame, mask in enumerate(found.masks.groups()))
        return replace(estimate, corrected=replace(found, masks=ProbabilitySpool(masks)))


def _with_regions(mask: Float[Tensor, "H W"], regions: Sequence[Region], size: tuple[int, ...]) -> Float[Tensor, "H W"]:
    """Add those regions of a frame of ``size`` that do not touch the mask, whose outlines are better."""
    if not regions:
        return mask
    is_known = resize_area((mask.numpy() > 0.5).astype(np.float32), size) > 0
    added = np.zeros(size, np.float32)
    for region in regions:
        if not is_known[region.box][region.mask].any():
            added[region.box][region.mask] = _PROBABILITY
    return torch.maximum(mask, torch.from_numpy(resize_linear(added, mask.shape)))
