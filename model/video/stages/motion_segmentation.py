"""Motion segmentation: a U-Net, trained on rendered scenes, finds independent motion in optical flow.

Adding the flow over gaps of 2 or 4 frames lowered J on DAVIS by 0.4 and 1.3, and flow at half the size by 3.6.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, repeat

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.foreground import global_motion
from model.types import Segmentation
from model.video._chunk import Chunk, Networks, Stage
from model.video._flow import ChunkFlow, FlowByGap, FrameBatch

_BATCH_SIZE = 32  # frames whose camera motion is fitted at once


@dataclass(frozen=True, kw_only=True)
class MotionSegmentation(Stage):
    """Sets the foreground to the probability that a pixel moves independently of the camera.

    The network (``model/methods/motion.py``) segments the forward and the backward flow, and the two masks are
    averaged. With a static camera, a consistency check then removes sensor noise and flicker: the forward and backward
    vectors of a moving object point in opposite directions, whereas those of noise in one frame point the same way.
    The check is skipped for a moving camera, whose shake makes real objects look like noise.
    """

    duplicate_flow_fraction: float = 0.1
    """Flow below this fraction of the frame's other flow leads to a duplicate frame, and is ignored."""
    consistency_frames: int = 12
    """Frames before and after over which the consistency is summed."""
    consistency_window_px: int = 9
    """Side of the window over which it is averaged, in the stored flow of about 64 x 112."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Segment the frames of a batch that have optical flow."""
        offset = -batch.start % chunk.stride
        images, flows = batch.images[offset :: chunk.stride], batch.flows[offset :: chunk.stride]
        if images:
            strided = FrameBatch(start=batch.start + offset, images=images, flows=flows)
            segmentation = self.segment(chunk.networks, strided)
            if chunk.on_batch:
                chunk.on_batch(strided, segmentation)
            chunk.segments.extend(segmentation.probabilities)

    def run(self, chunk: Chunk) -> None:
        """Interpolate the skipped frames and remove noise."""
        masks = interpolate_frames(chunk.foreground, len(chunk.segments), chunk.num_frames, chunk.stride)
        chunk.set_foreground(self.remove_noise(masks, chunk.flow))

    @torch.no_grad()
    def segment(self, networks: Networks, batch: FrameBatch) -> Segmentation:
        """Return the network's output for each frame, averaged over the gaps. Without flow, nothing moves."""
        network, images = networks.segmenter, batch.image_tensor(networks.device)
        fields = [(index, flow) for index, by_gap in enumerate(batch.flows) for flow in self._informative(by_gap)]
        if not fields:
            return network.segment(images)
        frames = torch.tensor([index for index, _ in fields], device=networks.device)
        flow = torch.stack([flow for _, flow in fields]).to(networks.device)
        each = network.segment(images[frames], flow).probabilities
        total = each.new_zeros(len(images), *each.shape[1:]).index_add_(0, frames, each)
        count = torch.bincount(frames, minlength=len(images))[:, None, None, None]
        still = network.segment(images).probabilities if bool((count == 0).any()) else total
        return Segmentation(probabilities=torch.where(count > 0, total / count.clamp_min(1), still))

    def remove_noise(self, masks: Iterable[Float[Tensor, "h w"]], flow: ChunkFlow) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the masks without the regions that fail the forward-backward consistency check."""
        if not flow.camera_is_static:
            yield from masks
            return
        for mask, consistent in zip(masks, self._consistent_regions(flow), strict=True):
            yield mask * F.interpolate(consistent.float(), mask.shape, mode="bilinear", align_corners=False)[0, 0]

    def _informative(self, by_gap: FlowByGap) -> list[Tensor]:
        largest = {gap: float(flow.abs().max()) for gap, flow in by_gap.items() if flow is not None}
        minimum = self.duplicate_flow_fraction * max(largest.values(), default=0.0)
        return [flow for gap, flow in by_gap.items() if flow is not None and largest[gap] >= minimum]

    def _consistent_regions(self, flow: ChunkFlow) -> Iterator[Tensor]:
        """Yield for each frame where the consistency is not negative, bool [1, 1, h, w]."""
        radius, side = self.consistency_frames, self.consistency_window_px
        window: deque[Tensor] = deque(maxlen=2 * radius + 1)
        for frame, consistency in enumerate(chain(self._consistency(flow), repeat(torch.zeros(flow.size), radius))):
            window.append(consistency)
            if frame >= radius:
                total = torch.stack(list(window)).sum(0)
                yield F.avg_pool2d(total[None, None], side, stride=1, padding=side // 2) >= 0

    def _consistency(self, flow: ChunkFlow) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the negated dot product of each frame's forward and backward flow, without the camera's motion.

        It is 0 where it is unknown: at the ends of the chunk, next to a duplicate frame, and in skipped frames.
        """
        frames = list(zip(flow.by_gap[1], flow.by_gap[-1], flow.is_computed, strict=True))
        for start in range(0, len(frames), _BATCH_SIZE):
            batch = frames[start : start + _BATCH_SIZE]
            products = torch.zeros(len(batch), *flow.size)
            known = {
                index: torch.stack([forward, backward])
                for index, (forward, backward, is_computed) in enumerate(batch)
                if is_computed and forward is not None and backward is not None
            }
            if known:
                both = torch.stack(list(known.values())).float().nan_to_num(0.0, 0.0, 0.0)
                residual = both - global_motion(both.flatten(0, 1), shrink=4).view_as(both)
                energy = residual.square().sum((2, 3, 4))
                is_duplicate = energy.amin(1) < self.duplicate_flow_fraction**2 * energy.amax(1)
                products[list(known)] = -residual.prod(1).sum(1) * ~is_duplicate[:, None, None]
            yield from products


def interpolate_frames(
    mask_at: Callable[[int], Float[Tensor, "h w"]], num_masks: int, num_frames: int, stride: int
) -> Iterator[Float[Tensor, "h w"]]:
    """Yield a mask for every frame, linearly interpolated from the ``num_masks`` masks of every ``stride``-th frame."""
    for frame in range(num_frames):
        before, offset = divmod(frame, stride)
        after = min(before + 1, num_masks - 1)
        yield torch.lerp(mask_at(before), mask_at(after), offset / stride) if offset else mask_at(before)
