"""The step in which appearance proposes objects, and motion verifies them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, repeat
from typing import ClassVar

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks.resize import resize_nearest
from model.masks.shapes import Mask
from model.masks.soft import resize_mask
from model.video.batching import batch_size, batches, on_device
from model.video.cache import segment_at
from model.video.change import Change, changes
from model.video.chunk import Chunk, ChunkMasks, Networks, Reference
from model.video.cues.fusion import agreed_between, propagated
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.proposals import Proposal, Proposals, added_to, moving_layers, spread, weak_motion
from model.video.flow import ChunkFlow, coarse_flow
from model.video.masks import as_tensor
from model.video.pacing import unchanged_since
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Context, Estimate, Step

_PATCH_AREA_PX = 14**2
_NUM_REMEMBERED = 6  # keyframes, for the next chunk
_WEAK = "the motion is weak, so the masks rest on appearance: check them in gwm review, as the object may be stationary"


@dataclass(frozen=True)
class AddProposedObjects(Step):
    """Adds the regions that the head marks in whole keyframes, if they move or change at some time of the shot."""

    duration: ClassVar[int] = 4

    proposals: Proposals
    prior: ObjectnessPrior
    uses_model_alone: bool = False
    """Whether the user's head proposes without the objectness head, which does not know a new field."""

    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        scene = context.scene
        memory = context.networks.references
        if scene.is_sampled and not estimate.corrected:  # a close-up, which is measured again
            return estimate
        indices = self.proposals.keyframes(scene.whole)
        found = estimate.found
        seen, changed = zip(*self._proposals(indices, found, context), strict=True)
        evidence = dict(zip(indices, changed, strict=True))
        verified = [self.proposals.verified(each, seen) for each in seen]
        samples = spread(list(zip(seen, verified, strict=True)), _NUM_REMEMBERED)
        needs_memory = partial(_finds_more, self.proposals, [each for each in samples if each[0].regions.any()])
        if needs_memory(memory):
            verified = [self.proposals.verified(each, seen, memory) for each in seen]
        references = [each.with_moving(mask).patches for each, mask in zip(seen, verified, strict=True)]
        references = spread([each for each in references if each.is_moving.any()], _NUM_REMEMBERED)
        estimate = replace(
            estimate, corrected=found, changes=evidence, references=references, needs_memory=needs_memory
        )
        if sum(each.any() for each in verified) < 2:  # one sighting is no track
            return estimate
        flow = scene.chunk.flow
        if scene.is_sampled:
            flow = coarse_flow(scene.whole.camera.stretches[0].images, context.networks.flow_estimator)
        if not any(each.patches.is_moving.any() for each in seen) and not needs_memory(memory):
            estimate = replace(estimate, warning=_WEAK)
        is_replaced = [each.is_close_up and mask.any() for each, mask in zip(seen, verified, strict=True)]
        replaced = np.interp(range(len(flow)), indices, is_replaced) > 0
        return _with_objects(estimate, _in_all_frames(seen, verified, indices, flow), seen[0].patch_px, replaced)

    def _proposals(self, indices: list[int], found: ChunkMasks, context: Context) -> Iterator[tuple[Proposal, Change]]:
        """Yield the proposal and the change of each keyframe. DINOv2 skips those that equal the previous one."""
        scene = context.scene
        chunk = scene.whole
        size = scene.motion.size
        device = context.networks.device
        count = batch_size(device, (self.proposals.num_patches, _PATCH_AREA_PX))
        runs = Counter(indices[place] for place in unchanged_since(map(found.camera.image, indices)))
        distinct = on_device(partial(self._run_heads, chunk, context.networks), batches(runs, count), device)
        heads = chain.from_iterable(map(repeat, chain.from_iterable(distinct), runs.values()))
        changed = changes(found.camera, indices, chunk.frame_rate)
        for frame, (features, probability), change in zip(indices, heads, changed, strict=True):
            is_known = resize_nearest(found.masks.group(frame).numpy() > 0.5, size)
            is_changed = change > self.proposals.min_change
            weak = weak_motion(chunk, found.camera, scene.motion.masks, frame)
            is_close_up = False
            if not scene.is_sampled and frame not in found.sharp_frames:
                layers = moving_layers(chunk.flow, frame, chunk.frame_rate, probability.numpy())
                is_large, keeps_size = (resize_nearest(each, size) for each in layers)
                is_close_up = bool(2 * (is_known & is_large).sum() < is_large.sum())
                is_known = is_known & (not is_close_up)
                weak = np.maximum(weak, is_large | keeps_size)
            proposal = Proposal.of(features, probability, is_known, is_changed, weak, self.proposals.logit_offset)
            yield replace(proposal, is_sharp=frame in found.sharp_frames, is_close_up=is_close_up), change
            context.on_progress(frame / len(chunk))

    def _run_heads(self, chunk: Chunk, networks: Networks, frames: list[int]) -> list[tuple[Tensor, Tensor]]:
        """Return the features and the foreground of whole frames, from one call of DINOv2."""
        model = networks.cue
        if self.uses_model_alone and model and model.frozen_tokens:
            images = torch.stack([as_tensor(chunk.images[frame]) for frame in frames])
            size = model.frozen_tokens._replace(num_patches=self.proposals.num_patches).input_size(*images.shape[2:])
            found = segment_at(model, images, size, networks.cache, allows_bfloat16=True)
            assert found.features is not None
            foreground = found.probabilities[:, list(model.foreground)].sum(1)
            return list(zip(found.features.cpu(), foreground.cpu(), strict=True))
        prior = replace(self.prior, num_patches=self.proposals.num_patches)
        whole = prior.whole_frames(chunk, frames, (1, 1), networks)
        return list(zip(whole.features.cpu(), whole.with_both_heads().objectness, strict=True))


def _finds_more(proposals: Proposals, samples: Sequence[tuple[Proposal, Mask]], earlier: Sequence[Reference]) -> bool:
    """Return whether the memory of the shot verifies a region that its own chunk does not."""
    return bool(earlier) and any((proposals.verified(own, (), earlier) & ~kept).any() for own, kept in samples)


def _in_all_frames(
    seen: Sequence[Proposal], verified: Sequence[Mask], indices: list[int], flow: ChunkFlow
) -> Iterator[Float[Tensor, "h w"]]:
    """Propagate the objects from the keyframes. Known ones need both neighbours, since fast ones would leave trails."""
    pairs = list(zip(seen, verified, strict=True))
    new = torch.stack([each.probability_on(mask) for each, mask in pairs])
    every = torch.stack([each.probability_on(mask | each.is_known) for each, mask in pairs])
    return map(torch.maximum, propagated(new, indices, flow), agreed_between(every, indices, flow))


def _with_objects(
    estimate: Estimate, objects: Iterator[Float[Tensor, "h w"]], patch_px: float, replaced: Bool[np.ndarray, " t"]
) -> Estimate:
    """Add the objects to the masks, and to the coarse ones, which are seeds and tell objects from scenery.

    The frames that are ``replaced`` lose their earlier masks.
    """
    found = estimate.found
    measured = {frame: place for place, frame in enumerate(spread(range(len(found.masks)), len(estimate.coarse)))}
    coarse = estimate.coarse.clone()
    masks = ProbabilitySpool()
    for frame, (earlier, soft) in enumerate(zip(found.masks.groups(), objects, strict=True)):
        if frame in found.skipped:
            masks.repeat()
            continue
        mask = torch.zeros_like(earlier) if replaced[frame] else earlier
        added = added_to(mask, soft, patch_px, is_sharp=frame in found.sharp_frames)
        masks.extend([torch.maximum(mask, resize_mask(added, mask.shape))])
        if frame in measured:
            coarse[measured[frame]].clamp_(min=added)
    return replace(estimate, coarse=coarse, corrected=replace(found, masks=masks))
