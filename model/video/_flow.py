"""Optical flow of a chunk: computed once while the frames stream by, and kept at low resolution for all stages."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Literal, cast

import cv2
import numpy as np
import torch
from jaxtyping import Float, Int, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.images import resize_flow, similar_size
from model.masks import Image, downscale
from model.memory import return_free_memory
from model.optical_flow import OpticalFlowEstimator, clip_flows
from model.optical_flow.warp import occluded, warp_mask
from model.video._masks import as_tensor
from model.video.registration import displacement_px, register

FlowByGap = Mapping[int, Tensor | None]
"""Flow [2, h, w] from one frame to the frame each gap away, or None beyond the chunk. Empty for a skipped frame."""

_BATCH_PIXELS = 4_000_000  # per batch, 12 bytes each; bounds the memory for 4K footage
_MIN_SIDE_PX = 32  # DIS needs this many
_STORED_SIZE = (64, 112)  # the flow of one minute of video then takes 80 MB
_THUMBNAIL_PX = 320  # longer side of the images on which the camera's motion is tested
_TRIM_INTERVAL = 128  # frames; freed full-size flow fragments the heap between the small fields that are kept


@dataclass(frozen=True, kw_only=True)
class FlowConfig:
    """How optical flow is computed."""

    estimator: Literal["dis", "dis-light"] = "dis-light"
    """The estimator that callers put into ``Networks`` unless the user names another one."""
    side_px: int = 427
    """Longer side of the frames that the estimator sees. Small frames are enlarged: DIS misses detail below 16 px."""
    static_side_px: int | None = None
    """The same while the camera is static, where background subtraction supplies the detail. None: ``side_px``."""
    gaps: tuple[int, ...] = (1, -1)
    """Frame offsets to compute flow for. Propagation and tracking need 1 and -1. With none, there is no flow."""
    stride: int = 1
    """Flow is computed for every n-th frame. The motion masks in between are interpolated."""
    dense_up_to_frames: int = -1
    """Clips with at most this many frames ignore ``stride``. Negative: no clip does."""
    min_strided_frame_rate: float = 18.0
    """Clips with fewer frames per second ignore ``stride``."""
    batch_size: int = 8
    """Frames per network call; fewer for large frames."""
    static_camera_speed: float = 0.001
    """The camera counts as static if the median flow is below this fraction of the frame width per frame."""

    def stride_for(self, num_frames: int, frame_rate: float) -> int:
        """Return the stride for a clip of this length and rate."""
        is_dense = num_frames <= self.dense_up_to_frames or frame_rate < self.min_strided_frame_rate
        return 1 if is_dense else self.stride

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

    def every(self, stride: int) -> Iterator[tuple[int, Image]]:
        """Yield index and image of the frames whose index in the chunk is a multiple of ``stride``."""
        return ((index, image) for index, image in enumerate(self.images, self.start) if index % stride == 0)

    def image_tensor(self, device: torch.device) -> UInt8[Tensor, "b 3 H W"]:
        """Return the images as one tensor."""
        return torch.from_numpy(np.stack(self.images)).permute(0, 3, 1, 2).to(device)

    def flow_tensor(self, device: torch.device) -> Float[Tensor, "b 2 h w"] | None:
        """Return one flow field per frame, over any gap; None unless every frame has one."""
        first = [next((flow for flow in by_gap.values() if flow is not None), None) for by_gap in self.flows]
        known = [flow for flow in first if flow is not None]
        return torch.stack(known).to(device) if len(known) == len(first) else None


class _Frame:
    """A frame that is resized and encoded only at the sizes at which its flow is needed."""

    def __init__(self, frame: UInt8[Tensor, "3 H W"], estimator: OpticalFlowEstimator) -> None:
        self._image, self._estimator = np.ascontiguousarray(frame.permute(1, 2, 0).numpy()), estimator
        self._encoded: dict[int, object] = {}

    @cached_property
    def thumbnail(self) -> Image:
        return downscale(self._image, _THUMBNAIL_PX)

    def encoded(self, config: FlowConfig) -> object:
        if config.side_px not in self._encoded:
            self._encoded[config.side_px] = self._estimator.encode(config.resize(self._image))
        return self._encoded[config.side_px]


class _ResizingEstimator:
    """Runs an estimator at ``side_px``, or at ``static_side_px`` while the camera is static and mostly has been."""

    def __init__(self, estimator: OpticalFlowEstimator, config: FlowConfig) -> None:
        self.name, self.weights_sha256 = estimator.name, estimator.weights_sha256
        self._estimator, self._config = estimator, config
        self._static_config = replace(config, side_px=min(config.side_px, config.static_side_px or config.side_px))
        self._static_surplus = 0

    def encode(self, frame: UInt8[Tensor, "3 H W"]) -> object:
        return _Frame(frame, self._estimator)

    def flow(self, pairs: Sequence[tuple[object, object]]) -> Float[Tensor, "n 2 h w"]:
        frames = cast("Sequence[tuple[_Frame, _Frame]]", pairs)
        is_static = self._static_config != self._config and self._is_static(*frames[0])
        self._static_surplus += 1 if is_static else -1
        config = self._static_config if is_static and self._static_surplus > 0 else self._config
        return self._estimator.flow([(first.encoded(config), second.encoded(config)) for first, second in frames])

    def _is_static(self, first: _Frame, second: _Frame) -> bool:
        size = first.thumbnail.shape[:2]
        transform, inliers = next(register(first.thumbnail, np.ones(size, bool), [second.thumbnail]))
        return inliers > 0.5 and displacement_px(transform, size) < self._config.static_camera_speed * size[1]


def batches_with_flow(
    frames: Iterable[Image], estimator: OpticalFlowEstimator | None, config: FlowConfig, stride: int = 1
) -> Iterator[FrameBatch]:
    """Group frames into batches and add their flow. Only as many frames wait in memory as the gaps span."""
    waiting: deque[Image] = deque()

    def tensors() -> Iterator[Tensor]:
        for frame in frames:
            waiting.append(frame)
            yield as_tensor(frame)

    pairs: Iterator[tuple[Image, FlowByGap]] = ((frame, {}) for frame in frames)
    if estimator is not None:
        stream = clip_flows(_ResizingEstimator(estimator, config), tensors(), config.gaps, stride)
        pairs = ((waiting.popleft(), flows) for flows in stream)
    start, images, flows = 0, list[Image](), list[FlowByGap]()
    for image, by_gap in pairs:
        images.append(image)
        flows.append(by_gap)
        if len(images) >= min(config.batch_size, _BATCH_PIXELS // (image.shape[0] * image.shape[1])):
            yield FrameBatch(start=start, images=images, flows=_at_one_size(flows))
            start, images, flows = start + len(images), [], []
    if images:
        yield FrameBatch(start=start, images=images, flows=_at_one_size(flows))


def _at_one_size(flows: Sequence[FlowByGap]) -> list[FlowByGap]:
    """Reduce all fields to the smallest one. They differ in a batch in which the camera starts or stops."""
    sizes = [(flow.shape[1], flow.shape[2]) for by_gap in flows for flow in by_gap.values() if flow is not None]
    return [
        {gap: None if flow is None else resize_flow(flow, min(sizes), "area") for gap, flow in by_gap.items()}
        for by_gap in flows
    ]


class ChunkFlow:
    """Forward and backward optical flow of every frame of a chunk, at low resolution.

    Attributes:
        by_gap: for the gaps 1 and -1, one float16 field [2, h, w] per frame; None where it is unknown.
        is_computed: per frame, False if the stride skipped it. Its flow is then the negated flow of its neighbours.
    """

    def __init__(self, static_camera_speed: float = FlowConfig.static_camera_speed) -> None:
        self.by_gap: dict[int, list[Tensor | None]] = {1: [], -1: []}
        self.is_computed: list[bool] = []
        self._static_speed = static_camera_speed
        self._size: tuple[int, int] | None = None

    def __len__(self) -> int:
        return len(self.is_computed)

    def extend(self, flows: Iterable[FlowByGap]) -> None:
        """Append the flow of the next frames."""
        forwards, backwards = self.by_gap[1], self.by_gap[-1]
        for by_gap in flows:
            forward, backward = (self._downscale(by_gap.get(gap)) for gap in (1, -1))
            if forwards and forwards[-1] is None and backward is not None:
                forwards[-1] = -backward
            elif forwards and forwards[-1] is not None and backward is None:
                backward = -forwards[-1]
            forwards.append(forward)
            backwards.append(backward)
            self.is_computed.append(bool(by_gap))
            if len(self) % _TRIM_INTERVAL == 0:
                return_free_memory()

    @property
    def size(self) -> tuple[int, int]:
        """Rows and columns of the stored flow."""
        return self._size or _STORED_SIZE

    def propagate(self, mask: Float[Tensor, "h w"], frame: int, direction: int) -> Float[Tensor, "h w"]:
        """Warp a soft mask from ``frame`` to the next (1) or previous (-1) frame. Disoccluded pixels become 0."""
        there, back = self.by_gap[direction][frame], self.by_gap[-direction][frame + direction]
        if there is None or back is None:
            return torch.zeros_like(mask)
        small = F.interpolate(mask[None, None], back.shape[-2:], mode="area")[0, 0]
        warped = warp_mask(small, back) * ~occluded(there[None].float())
        return F.interpolate(warped, mask.shape, mode="bilinear", align_corners=False)[0, 0]

    def propagate_ids(self, ids: Int[Tensor, "h w"], start: int, end: int) -> Int[Tensor, "h w"]:
        """Warp an id map of shape ``size`` from frame ``start`` to frame ``end``, one frame at a time."""
        direction = 1 if end > start else -1
        for frame in range(start + direction, end + direction, direction):
            back = self.by_gap[-direction][frame]
            ids = ids if back is None else warp_mask(ids, back)
        return ids

    def speed(self, mask: Float[Tensor, "h w"], frame: int, direction: int) -> float:
        """Return the speed of a soft mask relative to the scene, as a fraction of the frame width per frame."""
        flow = self.by_gap[direction][frame]
        if flow is None:
            return 0.0
        residual = flow.float() - flow.float().flatten(1).median(1).values[:, None, None]
        small = F.interpolate(mask[None, None], residual.shape[-2:], mode="area")[0, 0]
        return float((residual.norm(dim=0) * small).sum() / small.sum().clamp_min(1e-6)) / residual.shape[-1]

    @property
    def camera_is_static(self) -> bool:
        """Whether the camera's mean speed is negligible."""
        return float(self._camera_motion().norm(dim=1).mean()) < self._static_speed

    @property
    def camera_stays_in_place(self) -> bool:
        """Whether the camera's net displacement is negligible; it may shake."""
        return float(self._camera_motion().mean(0).norm()) < self._static_speed

    def _camera_motion(self) -> Float[Tensor, "t 2"]:
        known = (flow for flow in self.by_gap[1] if flow is not None)
        medians = [flow.float().flatten(1).median(1).values / flow.shape[2] for flow in known]
        return torch.stack(medians or [torch.zeros(2)])

    def _downscale(self, flow: Float[Tensor, "2 H W"] | None) -> Float[Tensor, "2 h w"] | None:
        if flow is None:
            return None
        self._size = self._size or similar_size(flow.shape[-2], flow.shape[-1], _STORED_SIZE, multiple=8)
        return resize_flow(flow.float(), self._size, "area").half().cpu()
