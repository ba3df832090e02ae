"""``ClipSegmenter``, which ran a trained method over a clip before there was a ``VideoPredictor``."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Self

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.foreground import ClipEvidence, Grouping, SegmentRoles, group_mask
from model.foreground.features import FeatureSource
from model.masks import Image, Mask
from model.masks.soft import resize_mask
from model.methods.base import Segmenter
from model.optical_flow import OpticalFlowEstimator
from model.types import Segmentation
from model.video import FlowConfig, FrameBatch, Networks, Observer, ProbabilitySpool
from model.video.cues.segments import ImageSegmentation
from tasks._legacy.segmentation import ClipOptions, MaskRefiner, native_mask
from tasks.errors import InputError
from tasks.footage import Frame


@dataclass(frozen=True, kw_only=True, eq=False)
class ClipSegments:
    """The soft segments of every frame, and which of them are the foreground."""

    spool: ProbabilitySpool
    evidence: ClipEvidence
    grouping: Grouping

    @property
    def num_frames(self) -> int:
        """The number of frames."""
        return len(self.spool)

    def probabilities(self, frame: int) -> Float[Tensor, "k h w"]:
        """Return the soft segments of a frame at the network's resolution."""
        return self.spool[frame]

    def mask(self, frame: int, size: tuple[int, int]) -> Mask:
        """Return the foreground of a frame at ``size`` (rows, columns)."""
        return native_mask(self.spool[frame], self.grouping.segments, size)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        """The spool deletes its file when it is freed."""


class ClipSegmenter:
    """Runs a method over clips. Without an optical flow estimator, appearance selects the foreground."""

    def __init__(
        self,
        method: Segmenter,
        estimator: OpticalFlowEstimator | None,
        options: ClipOptions | None = None,
        *,
        features: FeatureSource | None = None,
        roles: SegmentRoles | None = None,
        device: str = "cpu",
    ) -> None:
        self.method = method
        self.estimator = estimator
        self.options = options or ClipOptions()
        self.features = features
        self.roles = roles
        self.device = torch.device(device)
        self._flow = FlowConfig(side_px=self.options.flow_max_side)
        if isinstance(method, torch.nn.Module):
            method.to(self.device).eval()

    def with_method(self, method: Segmenter) -> ClipSegmenter:
        """Return the same segmenter with another method."""
        device = str(self.device)
        return ClipSegmenter(
            method, self.estimator, self.options, features=self.features, roles=self.roles, device=device
        )

    def segment_clip(
        self,
        frames: Iterable[Image],
        *,
        on_batch: Callable[[int, Segmentation], None] | None = None,
        on_frame: Callable[[int], None] | None = None,
    ) -> ClipSegments:
        """Segment all frames and select the foreground. Raises InputError for a clip without frames."""

        def report(batch: FrameBatch, found: Segmentation) -> None:
            if on_batch and self.features:
                images = batch.image_tensor(self.device).float()
                found = replace(found, features=self.features(images, found, batch.flow_tensor(self.device)))
            if on_batch:
                on_batch(batch.start, found)

        networks = Networks(segmenter=self.method, flow_estimator=self.estimator, roles=self.roles, device=self.device)
        observer = Observer(on_batch=report, on_frames=on_frame or (lambda count: None))
        step = ImageSegmentation(rule=self.options.rule)
        _, spool, evidence = step.segment(frames, self._flow, networks, observer)
        if not len(spool):
            raise InputError("the clip has no frames: expected at least one")
        return ClipSegments(spool=spool, evidence=evidence, grouping=step.foreground(evidence, networks))

    def flow_between(self, first: Image, second: Image) -> Float[np.ndarray, "2 h w"]:
        """Return the optical flow from one frame to another, in pixels of its reduced size."""
        if self.estimator is None:
            raise InputError("this segmenter has no optical flow estimator: build it with one, such as 'dis'")
        one, other = (self.estimator.encode(self._flow.resize(frame)) for frame in (first, second))
        return self.estimator.flow([(one, other)])[0].float().cpu().numpy()


def foreground_mask(segments: ClipSegments, frame: int, picture: Image, refiner: MaskRefiner | None) -> Mask:
    """Return the foreground of a frame at the picture's size, refined if there is a refiner."""
    soft = resize_mask(group_mask(segments.spool[frame], segments.grouping.segments), picture.shape[:2])
    return (refiner.mask(picture, soft) if refiner else soft > 0.5).numpy()


def foreground_masks(
    segments: ClipSegments, frames: Iterable[Frame], refiner: MaskRefiner | None
) -> Iterator[tuple[Frame, Mask]]:
    """Yield each frame with its foreground."""
    return ((frame, foreground_mask(segments, frame.index, frame.image, refiner)) for frame in frames)
