"""The steps that compare frames with a plate: that of a static camera, or one that follows a moving camera."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from typing import ClassVar

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area, resize_linear
from model.video.change import lasting_and_brief_changes
from model.video.chunk import ChunkMasks, Observer, OnProgress
from model.video.cues.background_subtraction import BackgroundSubtraction, cached_masks
from model.video.cues.small_objects import SmallObjects, with_small_objects
from model.video.cues.steady import ChangedRegion, SteadyRegions
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Context, Estimate, Step
from model.video.tracking.multi_object import MultiObjectTracking

_STEADY_PROBABILITY = 0.9
_MIN_KNOWN = 0.3  # of a brief change; the network marks mere specks of an object that is so fast


@dataclass(frozen=True)
class SubtractPlate(Step):
    """Segments the static stretches again, against their plate and with the coarse masks as a prior."""

    duration: ClassVar[int] = 3

    subtraction: BackgroundSubtraction

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        first = context.scene.first_subtraction
        network = context.networks.foreground
        assert first
        assert network
        chunk = context.scene.chunk
        run = partial(
            self.subtraction.complete, chunk, first, estimate.coarse, network, context.on_progress, estimate.in_place
        )
        found = cached_masks(context.networks.cache, chunk, (self, estimate.coarse, estimate.in_place), run)
        assert found
        return replace(estimate, corrected=found.registered())


@dataclass(frozen=True)
class SubtractSampledPlate(Step):
    """Subtracts the plate of the samples from all frames. A close-up hides its plate, and stays uncorrected."""

    duration: ClassVar[int] = 24

    subtraction: BackgroundSubtraction

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        first = context.scene.first_subtraction
        network = context.networks.foreground
        assert first
        assert network
        prior = torch.stack(list(ProbabilitySpool(estimate.coarse).groups()))  # 16 bits, as after a model
        chunk = context.scene.whole
        run = partial(self.subtraction.complete_samples, chunk, first, prior, network, context.on_progress)
        return replace(estimate, corrected=cached_masks(context.networks.cache, chunk, (self, prior), run))


@dataclass(frozen=True)
class AddSmallObjects(Step):
    """Subtracts a plate that follows the camera, and again at a higher resolution if the objects are tiny."""

    duration: ClassVar[int] = 2

    verification: SmallObjects
    subtraction: BackgroundSubtraction
    tracking: MultiObjectTracking

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        known = estimate.found
        progress = Observer(on_progress=context.on_progress)
        found = self._added_to(known, context, progress.between(0.0, 0.5))
        if not known.sharp_frames and (camera := self.subtraction.zoomed_camera(context.scene.chunk, found.masks)):
            found = self._added_to(ChunkMasks.of(camera, known.masks.groups()), context, progress.between(0.5, 1.0))
        return replace(estimate, corrected=found)

    def _added_to(self, known: ChunkMasks, context: Context, on_progress: OnProgress) -> ChunkMasks:
        chunk = context.scene.chunk
        networks = context.networks
        assert networks.following
        followed = self.subtraction.follow(chunk, known, networks.following, on_progress)
        # These tracks only group the candidates, and the mirror image would link more of what parallax causes.
        tracks = self.tracking.track(
            followed.masks, followed.camera, chunk.frame_rate, networks.close_ups, adds_mirror=False
        )
        small = self.verification.select(chunk, followed, tracks, known, networks)
        return replace(known, masks=ProbabilitySpool(map(with_small_objects, known.masks.groups(), small)))


@dataclass(frozen=True)
class AddSteadyRegions(Step):
    """Adds the regions of steady tracks in the frames in which the other cues have missed them."""

    duration: ClassVar[int] = 2

    regions: SteadyRegions

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        if (found := estimate.corrected) is None:  # a close-up, which is measured again
            return estimate
        chunk = context.scene.whole
        by_frame = defaultdict[int, list[ChangedRegion]](list)
        for stretch in (each for each in chunk.camera.stretches if each.frames.start in found.sharp_frames):
            frames = [frame for frame in stretch.frames if frame not in found.skipped]
            changed = zip(frames, lasting_and_brief_changes(chunk.camera, frames, chunk.frame_rate), strict=True)
            for sighting in chain.from_iterable(self.regions.tracks(changed, chunk.frame_rate)):
                by_frame[sighting.frame].append(sighting)
        if not by_frame:
            return estimate
        size = tuple(side // 2 for side in chunk.camera.size)
        return replace(estimate, corrected=found.corrected(lambda t, mask: _with_regions(mask, by_frame[t], size)))


def _with_regions(
    mask: Float[Tensor, "H W"], regions: Sequence[ChangedRegion], size: tuple[int, ...]
) -> Float[Tensor, "H W"]:
    """Add those regions of a frame of ``size`` that the mask has missed. Elsewhere its outlines are better."""
    if not regions:
        return mask
    is_known = resize_area((mask.numpy() > 0.5).astype(np.float32), size) > 0
    added = np.zeros(size, np.float32)
    for _, region, _, is_brief in regions:
        if is_known[region.box][region.mask].mean() <= _MIN_KNOWN * is_brief:
            added[region.box][region.mask] = _STEADY_PROBABILITY
    return torch.maximum(mask, torch.from_numpy(resize_linear(added, mask.shape)))
