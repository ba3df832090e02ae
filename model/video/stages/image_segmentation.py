"""Segmentation of each frame by a trained method, and the label-free selection of the foreground segments."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import cv2
import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.foreground import ForegroundRule, Grouping, choose_grouping, count_merged, motion_saliency
from model.methods.base import AnySizeSegmenter
from model.types import Segmentation
from model.video._chunk import Chunk, Stage
from model.video._flow import FlowByGap, FrameBatch

logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class ImageSegmentation(Stage):
    """Splits every frame into K segments, and selects one set of them as the foreground of the whole chunk.

    The selection (``model/foreground``) compares every possible set with the motion saliency of the optical flow.
    """

    rule: ForegroundRule = "motion"
    """How the foreground is selected. Without optical flow, ``motion`` falls back to ``appearance``."""
    input_size: tuple[int, int] | Literal["native"] | None = None
    """Rows and columns at which the network sees a frame. With None, it uses the size that it was trained at."""

    @torch.no_grad()
    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Segment a batch, and accumulate the evidence for the selection."""
        networks = chunk.networks
        images, flow = batch.image_tensor(networks.device).float(), batch.flow_tensor(networks.device)
        if self.input_size is None:
            segmentation = networks.segmenter.segment(images, flow)
        elif isinstance(networks.segmenter, AnySizeSegmenter):
            size = (images.shape[-2], images.shape[-1]) if self.input_size == "native" else self.input_size
            segmentation = networks.segmenter.segment_at(images, size)
        else:
            raise InputError("this model accepts only the image size that it was trained at: use network size model")
        if not networks.fixed_foreground:
            _add_evidence(chunk, batch, segmentation)
            count_merged(chunk.evidence, networks.roles, images, segmentation, flow)
        if chunk.on_batch:
            chunk.on_batch(batch, segmentation)
        chunk.segments.extend(segmentation.probabilities)

    def run(self, chunk: Chunk) -> None:
        """Select the foreground, unless the method defines it."""
        if fixed := chunk.networks.fixed_foreground:
            chunk.grouping = Grouping(segments=fixed, rule="method", score=1.0)
        else:
            chunk.grouping = choose_grouping(chunk.evidence, self.rule, chunk.networks.roles)


def _add_evidence(chunk: Chunk, batch: FrameBatch, segmentation: Segmentation) -> None:
    probabilities = segmentation.probabilities
    size = (int(probabilities.shape[-2]), int(probabilities.shape[-1]))
    small = [cv2.resize(image, size[::-1], interpolation=cv2.INTER_AREA) for image in batch.images]
    images = torch.from_numpy(np.stack(small)).permute(0, 3, 1, 2).to(probabilities.device)
    maps = saliency_by_frame(batch.flows, size)
    if maps:
        saliency = torch.stack(list(maps.values())).to(probabilities.device)
        chunk.evidence.update(probabilities[list(maps)], saliency, images[list(maps)])
    if without_flow := [index for index in range(len(images)) if index not in maps]:
        chunk.evidence.update(probabilities[without_flow], None, images[without_flow])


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
