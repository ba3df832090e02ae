"""Motion segmentation: a U-Net, trained on rendered scenes, finds independent motion in optical flow.

Adding the flow over gaps of 2 or 4 frames lowered J on DAVIS by 0.4 and 1.3, and flow at half the size by 3.6.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, repeat

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.foreground.saliency import global_motion
from model.masks.shapes import Image
from model.threads import prefetched
from model.types import Segmentation
from model.video.batching import on_device
from model.video.camera import CameraMotion
from model.video.chunk import MAX_BURST_FRAMES, Networks, Observer, frames_in
from model.video.cues.fusion import propagate_keyframes
from model.video.flow import (
    ChunkFlow,
    FlowByGap,
    FlowConfig,
    FrameBatch,
    batches_with_flow,
    flow_fails,
    flow_gap,
    flow_over,
)
from model.video.masks import mask_area

_BATCH_SIZE = 32  # frames whose camera motion is fitted at once


@dataclass(frozen=True, kw_only=True, eq=False)
class MovingPixels:
    """The probability that a pixel moves independently of the camera."""

    masks: Float[Tensor, "t h w"]
    is_strong: bool
    """False if the masks may be mere noise or parallax."""

    @property
    def size(self) -> tuple[int, int]:
        """Rows and columns of the masks."""
        return self.masks.shape[1], self.masks.shape[2]


@dataclass(frozen=True, kw_only=True)
class MotionSegmentation:
    """Runs the motion network (``model/methods/motion.py``) on the forward and the backward flow, and averages both.

    With a static camera, a consistency check then removes sensor noise and flicker: the forward and backward vectors of
    a moving object point in opposite directions, whereas those of noise in one frame point the same way. If that leaves
    little, the network runs again on a time lapse, in which a distant car or a speaking face outruns the flow's error.
    Neither works with a moving camera, whose jerks look like noise, and whose parallax grows in a time lapse.
    """

    duplicate_flow_fraction: float = 0.1
    """Flow below this fraction of the frame's other flow leads to a duplicate frame, and is ignored."""
    window_seconds: float = 1.0
    """Time over which the consistency and the area of the motion are averaged."""
    consistency_width: float = 0.08
    """Side of the square over which the consistency is averaged, as a fraction of the frame width."""
    confident_probability: float = 0.9
    """Pixels above this probability count towards the areas below, which are fractions of the frame."""
    static_camera_area: float = 0.0005
    """Area that is strong evidence with a static camera. A falling ball covers about 0.002."""
    moving_camera_area: float = 0.005
    """Area that is strong evidence with a moving camera, where parallax produces smaller ones, or in a time lapse."""
    time_lapse_seconds: float = 0.33
    """Time between the frames of the time lapse."""

    def segment(
        self,
        images: Sequence[Image],
        frame_rate: float,
        camera: CameraMotion,
        flow_config: FlowConfig,
        networks: Networks,
        observer: Observer,
    ) -> tuple[ChunkFlow, MovingPixels]:
        """Return the optical flow and its masks."""
        flow = ChunkFlow()
        parts = list[Tensor]()
        is_strong = False
        window = frames_in(self.window_seconds, frame_rate)
        for stretch in camera.stretches:
            own = images[stretch.frames.start : stretch.frames.stop]
            config = flow_config.for_static_camera() if stretch.is_static else flow_config
            stride = config.stride(frame_rate) if len(own) > MAX_BURST_FRAMES else 1
            stride = 1 if stride > 1 and flow_fails(own, networks.flow_estimator, config) else stride
            masks = self._masks(own, config, stride, flow, networks, observer, gap=flow_gap(frame_rate))
            min_area = self.static_camera_area if stretch.is_static else self.moving_camera_area
            if stretch.is_static:
                masks = self.remove_noise(masks, flow, window)
                if self._area(masks, window) < min_area and not flow.fails:
                    slow = self._time_lapse(own, frame_rate, config, networks)
                    masks = slow if self._area(slow, len(slow)) >= self.moving_camera_area else masks
            is_strong |= self._area(masks, window) >= min_area
            parts.append(masks)
        return flow, MovingPixels(masks=torch.cat(parts) if len(parts) > 1 else parts[0], is_strong=is_strong)

    def remove_noise(self, masks: Float[Tensor, "t h w"], flow: ChunkFlow, window: int) -> Float[Tensor, "t h w"]:
        """Return the masks of the last frames of ``flow`` without the regions that fail the consistency check."""
        cleaned = torch.empty_like(masks)
        for frame, consistent in enumerate(self._consistent_regions(flow, len(masks), window // 2)):
            cleaned[frame] = masks[frame] * F.interpolate(consistent.float(), masks.shape[1:], mode="bilinear")[0, 0]
        return cleaned

    def _masks(
        self,
        images: Sequence[Image],
        config: FlowConfig,
        stride: int,
        flow: ChunkFlow,
        networks: Networks,
        observer: Observer,
        gap: int = 1,
    ) -> Float[Tensor, "t h w"]:
        """Append the flow of the images to ``flow``, and return the network's masks for flow over ``gap`` frames."""
        masks = list[Tensor]()
        before = len(flow)

        def segment(batch: FrameBatch) -> tuple[FrameBatch, FrameBatch, Segmentation | None]:
            own = slice(-batch.start % stride, None, stride)
            part = FrameBatch(start=before + batch.start + own.start, images=batch.images[own], flows=batch.flows[own])
            if gap > 1 and (estimator := networks.flow_estimator):
                frames = range(batch.start, batch.start + len(batch.images))[own]
                part = replace(part, flows=[flow_over(gap, images, frame, estimator, config) for frame in frames])
            return batch, part, self._segment_batch(part, networks) if part.images else None

        with prefetched(batches_with_flow(images, networks.flow_estimator, config, stride)) as batches:
            for batch, part, segmentation in on_device(segment, batches, networks.device):
                # A larger stride is used only where flow_fails has already ruled out a time lapse.
                flow.extend(batch.flows, batch.images if stride == 1 else ())
                if segmentation is not None:
                    observer.on_batch(part, segmentation)
                    masks.extend(segmentation.probabilities[:, 1].to("cpu", copy=True))
                observer.on_frames(len(flow))
        return propagate_keyframes(torch.stack(masks), list(range(0, len(images), stride)), flow.last(len(images)))

    def _time_lapse(
        self, images: Sequence[Image], frame_rate: float, config: FlowConfig, networks: Networks
    ) -> Float[Tensor, "t h w"]:
        flow = ChunkFlow()
        stride = frames_in(self.time_lapse_seconds, frame_rate)
        masks = self._masks(images[::stride], config, 1, flow, networks, Observer())
        window = frames_in(self.window_seconds, frame_rate)
        return interpolate_frames(list(self.remove_noise(masks, flow, window)), len(images), stride)

    def _area(self, masks: Float[Tensor, "t h w"], window: int) -> float:
        """Return the mean confident area in the best window of frames."""
        areas = mask_area(masks, self.confident_probability)
        return float(areas.unfold(0, min(len(areas), window), 1).mean(1).max())

    @torch.no_grad()
    def _segment_batch(self, batch: FrameBatch, networks: Networks) -> Segmentation:
        """Return the network's output for each frame, averaged over the gaps. Without flow, nothing moves."""
        network = networks.segmenter
        images = batch.image_tensor(networks.device)
        fields = [(index, flow) for index, by_gap in enumerate(batch.flows) for flow in self._informative(by_gap)]
        if not fields:
            return network.segment(images)
        frames = torch.tensor([index for index, _ in fields], device=networks.device)
        flow = torch.stack([flow for _, flow in fields]).to(networks.device)
        each = network.segment(images[:1].expand(len(flow), -1, -1, -1), flow).probabilities  # reads only their size
        total = each.new_zeros(len(images), *each.shape[1:]).index_add_(0, frames, each)
        count = torch.bincount(frames, minlength=len(images))[:, None, None, None]
        still = network.segment(images).probabilities if bool((count == 0).any()) else total
        return Segmentation(probabilities=torch.where(count > 0, total / count.clamp_min(1), still))

    def _informative(self, by_gap: FlowByGap) -> list[Tensor]:
        largest = {gap: float(flow[:, ::2].abs().max()) for gap, flow in by_gap.items() if flow is not None}
        minimum = self.duplicate_flow_fraction * max(largest.values(), default=0.0)
        return [flow for gap, flow in by_gap.items() if flow is not None and largest[gap] >= minimum]

    def _consistent_regions(self, flow: ChunkFlow, count: int, radius: int) -> Iterator[Bool[Tensor, "1 1 h w"]]:
        """Yield for each of the last ``count`` frames where the consistency is not negative."""
        side = 2 * round(self.consistency_width * flow.size[1] / 2) + 1
        window: deque[Tensor] = deque(maxlen=2 * radius + 1)
        padded = chain(self._consistency(flow, count), repeat(torch.zeros(flow.size), radius))
        for frame, consistency in enumerate(padded):
            window.append(consistency)
            if frame >= radius:
                total = torch.stack(list(window)).sum(0)
                yield F.avg_pool2d(total[None, None], side, stride=1, padding=side // 2) >= 0

    def _consistency(self, flow: ChunkFlow, count: int) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the negated dot product of each frame's forward and backward flow, without the camera's motion.

        It is 0 where it is unknown: at the ends of the chunk, next to a duplicate frame, and in skipped frames.
        """
        frames = list(zip(flow.by_gap[1], flow.by_gap[-1], flow.is_computed, strict=True))[-count:]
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


def interpolate_frames(masks: Sequence[Float[Tensor, "h w"]], num_frames: int, stride: int) -> Float[Tensor, "t h w"]:
    """Return a mask for every frame, linearly interpolated from those of every ``stride``-th frame."""
    result = torch.empty(num_frames, *masks[0].shape)
    for frame in range(num_frames):
        before, offset = divmod(frame, stride)
        result[frame] = torch.lerp(masks[before], masks[min(before + 1, len(masks) - 1)], offset / stride)
    return result
