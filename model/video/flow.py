"""Optical flow of a chunk: computed once while the frames stream by, and kept at low resolution for all cues."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from statistics import median
from typing import Literal

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.images import resize_flow, similar_size
from model.masks.resize import downscale, resize_linear
from model.masks.shapes import Image
from model.memory import return_free_memory
from model.optical_flow.estimator import OpticalFlowEstimator, clip_flows
from model.optical_flow.warp import inverted, occluded, warp
from model.video.background import VISIBLE_CHANGE, difference, evenly_spaced, match_exposure
from model.video.masks import as_tensor

FlowByGap = Mapping[int, Tensor | None]
"""Flow [2, h, w] from one frame to the frame each gap away, or None beyond the chunk.

A frame that the stride skips has at most a coarse forward flow.
"""

# 12 bytes per pixel; bounds the memory for 4K footage
_BATCH_SIZE = 8
_BATCH_PIXELS = 4_000_000

_ORDINARY_RATE = 30.0  # frames per second
_MIN_SIDE_PX = 32  # DIS needs this many
_STORED_SIZE = (64, 112)  # the flow of one minute of video then takes 80 MB
_COARSE_SIDE_PX = 224
_TEST_SIDE_PX = 214  # of the images on which the flow is tested
_NOISE_FRACTION = 0.002  # of the frame; a change of about this size says little about the flow
_MAX_UNEXPLAINED = 0.25  # the median is 0.00 in ordinary video, and 0.46 for its frames about a second apart
_TRIM_INTERVAL = 128  # frames; freed full-size flow fragments the heap between the small fields that are kept


@dataclass(frozen=True, kw_only=True)
class FlowConfig:
    """How the optical flow to the next and to the previous frame is computed."""

    estimator: Literal["dis", "dis-light"] = "dis-light"
    """The estimator that callers put into ``Networks`` unless the user names another one."""
    side_px: int = 427
    """Longer side of the frames that the estimator sees. Small frames are enlarged: DIS misses detail below 16 px."""
    static_side_px: int | None = None
    """The same while the camera is static, where background subtraction supplies the detail. None: ``side_px``."""
    max_frame_rate: float = math.inf
    """At most so many frames per second get flow in both directions, and motion masks. The frames between them get
    only what propagating those masks needs, at ``static_side_px``."""
    static_max_frame_rate: float | None = None
    """The same while the camera is static, where the masks of small objects propagate poorly. None: no difference."""

    def for_static_camera(self) -> FlowConfig:
        """Return the settings of a static stretch."""
        rate = self.static_max_frame_rate or self.max_frame_rate
        return replace(self, side_px=self.static_side_px or self.side_px, max_frame_rate=rate)

    def stride(self, frame_rate: float) -> int:
        """Return how far apart the frames are that get flow."""
        return max(1, math.ceil(round(frame_rate) / self.max_frame_rate))

    def resize(self, image: Image) -> UInt8[Tensor, "3 h w"]:
        """Return a frame at the size that the estimator sees."""
        height, width = image.shape[:2]
        scale = self.side_px / max(height, width)
        size = (max(_MIN_SIDE_PX, round(width * scale)), max(_MIN_SIDE_PX, round(height * scale)))
        if size != (width, height):
            interpolation = cv2.INTER_AREA if scale < 1 else cv2.INTER_LINEAR
            image = np.asarray(cv2.resize(image, size, interpolation=interpolation), np.uint8)
        return as_tensor(image)


@dataclass(frozen=True, kw_only=True, eq=False)
class FrameBatch:
    """Consecutive frames with their optical flow. ``start`` is the index of the first one in its chunk."""

    start: int
    images: Sequence[Image]
    flows: Sequence[FlowByGap]

    def image_tensor(self, device: torch.device) -> UInt8[Tensor, "b 3 H W"]:
        """Return the images as one tensor."""
        return torch.from_numpy(np.stack(self.images)).permute(0, 3, 1, 2).to(device)

    def flow_tensor(self, device: torch.device) -> Float[Tensor, "b 2 h w"] | None:
        """Return one flow field per frame, over any gap; None unless every frame has one."""
        first = [next((flow for flow in by_gap.values() if flow is not None), None) for by_gap in self.flows]
        known = [flow for flow in first if flow is not None]
        return torch.stack(known).to(device) if len(known) == len(first) else None


def batches_with_flow(
    frames: Iterable[Image], estimator: OpticalFlowEstimator | None, config: FlowConfig, stride: int = 1
) -> Iterator[FrameBatch]:
    """Group frames into batches and add the flow of every ``stride``-th. Only the neighbouring frames wait."""
    waiting = deque[Image]()
    coarse = config.for_static_camera()

    def tensors() -> Iterator[Tensor]:
        for frame in frames:
            waiting.append(frame)
            yield config.resize(frame)

    def with_flow(estimator: OpticalFlowEstimator) -> Iterator[tuple[Image, FlowByGap]]:
        for index, by_gap in enumerate(clip_flows(estimator, tensors(), (1, -1), stride)):
            image = waiting.popleft()
            if not by_gap and (index + 1) % stride and waiting:  # no other flow connects it with the next frame
                by_gap = next(clip_flows(estimator, map(coarse.resize, (image, waiting[0])), (1,)))
            yield image, by_gap

    pairs: Iterator[tuple[Image, FlowByGap]] = with_flow(estimator) if estimator else ((frame, {}) for frame in frames)
    start = 0
    images = list[Image]()
    flows = list[FlowByGap]()
    for image, by_gap in pairs:
        images.append(image)
        flows.append(by_gap)
        if len(images) >= min(_BATCH_SIZE, _BATCH_PIXELS // (image.shape[0] * image.shape[1])):
            yield FrameBatch(start=start, images=images, flows=flows)
            start += len(images)
            images = []
            flows = []
    if images:
        yield FrameBatch(start=start, images=images, flows=flows)


def coarse_flow(images: Iterable[Image], estimator: OpticalFlowEstimator | None) -> ChunkFlow:
    """Return flow that is good enough to propagate masks, at a small part of the cost of that for motion masks."""
    flow = ChunkFlow()
    for batch in batches_with_flow(images, estimator, FlowConfig(side_px=_COARSE_SIDE_PX), stride=2):
        flow.extend(batch.flows, batch.images)
    return flow


def flow_gap(frame_rate: float) -> int:
    """Return over how many frames motion is measured. In slow motion, one frame's is below the flow's error."""
    return round(frame_rate / _ORDINARY_RATE) if frame_rate > 2.5 * _ORDINARY_RATE else 1


def flow_over(
    gap: int, images: Sequence[Image], frame: int, estimator: OpticalFlowEstimator, config: FlowConfig
) -> FlowByGap:
    """Return the flow of one frame over up to ``gap`` frames, forwards (1) and backwards (-1)."""

    def flow_to(other: int) -> Tensor | None:
        pair = map(config.resize, (images[frame], images[other]))
        return None if other == frame else next(clip_flows(estimator, pair, (1,)))[1]

    return {1: flow_to(min(frame + gap, len(images) - 1)), -1: flow_to(max(frame - gap, 0))}


class ChunkFlow:
    """Forward and backward optical flow of every frame of a chunk, at low resolution.

    Attributes:
        by_gap: for the gaps 1 and -1, one float16 field [2, h, w] per frame; None where it is unknown.
        is_computed: per frame, False if the stride skipped it. Its missing flow is the inverse of its neighbours'.
    """

    def __init__(self) -> None:
        self.by_gap: dict[int, list[Tensor | None]] = {1: [], -1: []}
        self.is_computed: list[bool] = []
        self._unexplained: list[float] = []
        self._visible: dict[Tensor, np.ndarray] = {}  # the pixels that each field reaches
        self._size: tuple[int, int] | None = None

    def __len__(self) -> int:
        return len(self.is_computed)

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_visible": {}}  # computed again on demand

    @property
    def fails(self) -> bool:
        """Whether objects move too far between most frames for the flow to follow them, as in a time lapse.

        A folder of stills states no frame rate, and a time lapse states that of its playback, so the images decide.
        """
        return median(self._unexplained or [0.0]) > _MAX_UNEXPLAINED

    def extend(self, flows: Sequence[FlowByGap], images: Sequence[Image] = ()) -> None:
        """Append the flow of the next frames, and test it on the first pair of their ``images``."""
        for index, by_gap in zip(range(len(images) - 1), flows, strict=False):
            if (forward := by_gap.get(1)) is not None:
                self._unexplained.append(_unexplained_change(images[index:], forward))
                break
        forwards = self.by_gap[1]
        backwards = self.by_gap[-1]
        for by_gap in flows:
            forward, backward = (self._downscale(by_gap.get(gap)) for gap in (1, -1))
            if forwards and forwards[-1] is None and backward is not None:
                forwards[-1] = _inverse(backward)
            elif forwards and forwards[-1] is not None and backward is None:
                backward = _inverse(forwards[-1])
            forwards.append(forward)
            backwards.append(backward)
            self.is_computed.append(-1 in by_gap)
            if len(self) % _TRIM_INTERVAL == 0:
                return_free_memory()

    def nearest_computed(self, frames: Iterable[int]) -> list[int]:
        """Replace each frame by the nearest one that the stride did not skip, from which masks propagate best."""
        computed = np.flatnonzero(self.is_computed)
        return sorted(
            {int(computed[np.abs(computed - frame).argmin()]) if len(computed) else frame for frame in frames}
        )

    def last(self, count: int) -> ChunkFlow:
        """Return the flow of the last ``count`` frames."""
        part = copy(self)
        part.by_gap = {gap: fields[-count:] for gap, fields in self.by_gap.items()}
        part.is_computed = self.is_computed[-count:]
        return part

    @property
    def size(self) -> tuple[int, int]:
        """Rows and columns of the stored flow."""
        return self._size or _STORED_SIZE

    def propagate(self, masks: Float[Tensor, "*k h w"], frame: int, direction: int) -> Float[Tensor, "*k h w"]:
        """Warp soft masks from ``frame`` to the next (1) or previous (-1) frame. Disoccluded pixels become 0."""
        there = self.by_gap[direction][frame]
        back = self.by_gap[-direction][frame + direction]
        if there is None or back is None:
            return torch.zeros_like(masks)
        size = masks.shape[-2:]
        if there not in self._visible:
            self._visible[there] = ~occluded(there[None].float())[0, 0].numpy()
        visible = resize_linear(self._visible[there].astype(np.float32), size)
        sources = _sources(back, size)
        planes = masks.reshape(-1, *size).numpy()
        warped = [cv2.remap(each, *sources, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE) for each in planes]
        return torch.from_numpy(np.array(warped) * visible).view(masks.shape)

    def travel(self) -> float:
        """Return the median length of the flow's mean over time, as a fraction of the frame width per frame."""
        fields = [each for each in self.by_gap[1] if each is not None]
        mean = sum((each.float().nan_to_num(0.0, 0.0, 0.0) for each in fields), torch.zeros(2, *self.size))
        return float(mean.norm(dim=0).median()) / max(1, len(fields)) / self.size[1]

    def speed(self, mask: Float[Tensor, "h w"], frame: int, direction: int) -> float:
        """Return the speed of a soft mask relative to the scene, as a fraction of the frame width per frame."""
        flow = self.by_gap[direction][frame]
        if flow is None:
            return 0.0
        residual = flow.float() - flow.float().flatten(1).median(1).values[:, None, None]
        small = F.interpolate(mask[None, None], residual.shape[-2:], mode="area")[0, 0]
        return float((residual.norm(dim=0) * small).sum() / small.sum().clamp_min(1e-6)) / residual.shape[-1]

    def _downscale(self, flow: Float[Tensor, "2 H W"] | None) -> Float[Tensor, "2 h w"] | None:
        if flow is None:
            return None
        self._size = self._size or similar_size(flow.shape[-2], flow.shape[-1], _STORED_SIZE, multiple=8)
        return resize_flow(flow.float(), self._size, "area").half().cpu()


def _sources(flow: Float[Tensor, "2 h w"], size: tuple[int, ...]) -> tuple[np.ndarray, np.ndarray]:
    """Return the column and the row at which the flow of each pixel ends, in a frame of ``size``."""
    across, down = flow.float().numpy()
    across = resize_linear(across * (size[1] / flow.shape[2]), size) + np.arange(size[1], dtype=np.float32)
    down = resize_linear(down * (size[0] / flow.shape[1]), size) + np.arange(size[0], dtype=np.float32)[:, None]
    return across, down


def _inverse(flow: Float[Tensor, "2 h w"]) -> Float[Tensor, "2 h w"]:
    return inverted(flow[None].float().nan_to_num(0.0, 0.0, 0.0))[0].half()


def flow_fails(images: Sequence[Image], estimator: OpticalFlowEstimator | None, config: FlowConfig) -> bool:
    """Return what ``ChunkFlow.fails`` would, from a few pairs of consecutive frames at the smaller size."""
    flow = ChunkFlow()
    for index in evenly_spaced(len(images) - 1)[1::3]:
        batch = next(batches_with_flow(images[index : index + 2], estimator, config.for_static_camera(), stride=2))
        flow.extend(batch.flows, images[index:])
    return flow.fails


def _unexplained_change(images: Sequence[Image], flow: Float[Tensor, "2 h w"]) -> float:
    """Return the area that differs between the first two frames after warping by ``flow``, as a fraction of before.

    It is 0 if the changed area more than triples from the next frame to the third. That marks video, also of waves,
    which optical flow cannot explain either. Stills already differ almost fully from the next frame.
    """
    image = downscale(images[0], _TEST_SIDE_PX)
    following, *later = (match_exposure(downscale(each, _TEST_SIDE_PX), image) for each in images[1:4:2])
    changed = _changed_area(image, following)
    if later and _changed_area(image, later[0]) > 3 * changed:
        return 0.0
    small_flow = resize_flow(flow.float().cpu(), (image.shape[0], image.shape[1]), "area")
    warped = warp(as_tensor(following)[None].float(), small_flow[None])[0].to(torch.uint8).permute(1, 2, 0)
    return _changed_area(image, warped.contiguous().numpy()) / (changed + _NOISE_FRACTION)


def _changed_area(first: Image, second: Image) -> float:
    """Return the fraction of the frame that changed. Erosion leaves out occlusion boundaries, rain and ripples."""
    return float((cv2.erode(difference(first, second), np.ones((3, 3), np.uint8)) > VISIBLE_CHANGE).mean())
