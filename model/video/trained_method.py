"""The pipeline of a model that segments single images, with the label-free selection of its foreground segments."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Literal

import cv2
import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.foreground.choose import ForegroundRule, Grouping, choose_grouping, count_merged
from model.foreground.evidence import ClipEvidence
from model.foreground.saliency import motion_saliency
from model.masks.shapes import Image
from model.methods.base import AnySizeSegmenter
from model.threads import prefetched
from model.types import Segmentation
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.flow import ChunkFlow, FlowByGap, FlowConfig, FrameBatch, batches_with_flow
from model.video.foreground import ForegroundDetection
from model.video.spool import FrameSpool, ProbabilitySpool
from model.video.tracking.multi_object import MultiObjectTracking

logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class ImageSegmentation:
    """Splits every frame into K segments, and selects one set of them as the foreground of the whole chunk.

    The selection (``model/foreground``) compares every possible set with the motion saliency of the optical flow.
    """

    rule: ForegroundRule = "motion"
    """How the foreground is selected. Without optical flow, ``motion`` falls back to ``appearance``."""
    input_size: tuple[int, int] | Literal["native"] | None = None
    """Rows and columns at which the network sees a frame. With None, it uses the size that it was trained at."""

    def segment(
        self, images: Iterable[Image], config: FlowConfig, networks: Networks, observer: Observer
    ) -> tuple[ChunkFlow, ProbabilitySpool, ClipEvidence]:
        """Return the optical flow, the segments of every frame, and the evidence for selecting among them."""
        flow = ChunkFlow()
        segments = ProbabilitySpool()
        evidence = ClipEvidence(networks.segmenter.num_segments)
        with prefetched(batches_with_flow(images, networks.flow_estimator, config)) as batches:
            for batch in batches:
                flow.extend(batch.flows, batch.images)
                segmentation = self._segment_batch(batch, evidence, networks)
                observer.on_batch(batch, segmentation)
                segments.extend(segmentation.probabilities)
                del batch  # frees its frames before the next ones are read
                observer.on_frames(len(flow))
        return flow, segments, evidence

    def foreground(self, evidence: ClipEvidence, networks: Networks) -> Grouping:
        """Select the foreground segments, unless the method defines them."""
        if fixed := networks.fixed_foreground:
            return Grouping(segments=fixed, rule="method", score=1.0)
        return choose_grouping(evidence, self.rule, networks.roles)

    @torch.no_grad()
    def _segment_batch(self, batch: FrameBatch, evidence: ClipEvidence, networks: Networks) -> Segmentation:
        images = batch.image_tensor(networks.device).float()
        flow = batch.flow_tensor(networks.device)
        if self.input_size is None:
            segmentation = networks.segmenter.segment(images, flow)
        elif isinstance(networks.segmenter, AnySizeSegmenter):
            size = (images.shape[-2], images.shape[-1]) if self.input_size == "native" else self.input_size
            segmentation = networks.segmenter.segment_at(images, size)
        else:
            raise InputError("this model accepts only the image size that it was trained at: use network size model")
        if not networks.fixed_foreground:
            _add_evidence(evidence, batch, segmentation)
            count_merged(evidence, networks.roles, images, segmentation, flow)
        return segmentation


def _add_evidence(evidence: ClipEvidence, batch: FrameBatch, segmentation: Segmentation) -> None:
    probabilities = segmentation.probabilities
    size = (int(probabilities.shape[-2]), int(probabilities.shape[-1]))
    small = [cv2.resize(image, size[::-1], interpolation=cv2.INTER_AREA) for image in batch.images]
    images = torch.from_numpy(np.stack(small)).permute(0, 3, 1, 2).to(probabilities.device)
    maps = saliency_by_frame(batch.flows, size)
    if maps:
        saliency = torch.stack(list(maps.values())).to(probabilities.device)
        evidence.update(probabilities[list(maps)], saliency, images[list(maps)])
    if without_flow := [index for index in range(len(images)) if index not in maps]:
        evidence.update(probabilities[without_flow], None, images[without_flow])


def saliency_by_frame(flows: Sequence[FlowByGap], size: tuple[int, int]) -> dict[int, Tensor]:
    """Return the motion saliency at ``size``, averaged over the gaps, for each frame that has optical flow.

    A field with a non-finite vector is skipped, because it would corrupt the sums over the whole chunk.
    """
    fields = [(index, flow) for index, by_gap in enumerate(flows) for flow in by_gap.values() if flow is not None]
    finite = [(index, flow) for index, flow in fields if bool(flow.isfinite().all())]
    if len(finite) < len(fields):
        logger.warning("%d of %d optical flow fields are not finite: skipped", len(fields) - len(finite), len(fields))
    if not finite:
        return {}
    small = F.interpolate(torch.stack([flow for _, flow in finite]).float(), size=size, mode="area")
    by_frame: dict[int, list[Tensor]] = {}
    for (index, _), saliency in zip(finite, motion_saliency(small), strict=True):
        by_frame.setdefault(index, []).append(saliency)
    return {index: torch.stack(maps).mean(0) for index, maps in by_frame.items()}


@dataclass(frozen=True, kw_only=True)
class TrainedMethod(Pipeline):
    """A model of GWM, AMD or IMAS segments every frame, and motion selects the foreground segments."""

    reports_progress: ClassVar[bool] = False

    segmentation: ImageSegmentation = field(default_factory=ImageSegmentation)
    """Runs the model and selects the foreground."""
    object_tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Splits the foreground into objects."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the frames as they arrive. Only small copies are kept, for the tracker."""
        frames = FrameSpool(as_jpeg=False)

        def stored() -> Iterator[Image]:
            for image in images:
                frames.append(ForegroundDetection().resize(image))
                yield image

        flow, segments, evidence = self.segmentation.segment(stored(), self.flow, networks, observer)
        grouping = self.segmentation.foreground(evidence, networks)
        tracks = self.object_tracking.track_segments(segments, grouping.segments, frames, frame_rate, networks)
        is_stills = len(flow) <= MAX_BURST_FRAMES or flow.fails
        return ChunkResult(segments=segments, grouping=grouping, evidence=evidence, tracks=tracks, is_stills=is_stills)
