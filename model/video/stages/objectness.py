"""Objectness prior: a small head on frozen DINOv2 features scores how likely each patch shows a movable object."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import InputError
from model.images import similar_size
from model.video._chunk import Chunk, Keyframes, Stage, decode_jpeg
from model.video._flow import FrameBatch
from model.video._masks import (
    Cue,
    Image,
    logit_mean,
    mask_area,
    motion_reliability,
    otsu_threshold,
    recentre,
    resize_mask,
)
from model.video._roi import WHOLE_FRAME, RoiSelection, paste_masks, roi_slices
from model.video.stages.propagation import propagate_keyframes

_KEYFRAMES = "keyframes"
_JPEG_QUALITY = 95  # keyframes wait in memory until the motion is known
_BATCH_SIZE = 4
_PATCH_PX = 14


@dataclass(frozen=True, kw_only=True)
class ObjectnessPrior(Stage):
    """Runs DINOv2 and the objectness head on a ROI around the motion in each keyframe.

    Motion masks miss the parts of an object that stand still, and include its shadow, smoke and spray. The head
    (``model/methods/things.py``) learned from motion masks of other footage what movable objects look like, but does
    not know which of them move here. The stage provides ``chunk.keyframes`` with the cue ``objectness``, and adds the
    foreground so far to ``chunk.cues`` as ``motion``.
    """

    relative_cost: ClassVar[float] = 4.0

    keyframe_stride: int = 3
    """Every n-th frame is a keyframe."""
    long_chunk_frames: int = 128
    """Chunks with more frames use twice that stride."""
    include_stationary: bool = False
    """Segment every object, whether it moves or not. A single image is always treated this way."""
    roi: RoiSelection = field(default_factory=RoiSelection)
    """How the ROI is selected."""
    input_size: tuple[int, int] = (252, 448)
    """Rows and columns at which DINOv2 sees a 16:9 ROI. Other shapes get as many pixels."""
    single_image_size: tuple[int, int] = (378, 672)
    """The same if there is only one keyframe."""
    min_stationary_threshold: float = 0.2
    """Without motion, objectness is cut at Otsu's threshold, which is kept between this value and 0.5."""
    min_agreement: float = 0.84
    """Weak motion is confirmed if its fusion with the objectness exceeds this on ``min_agreement_area``."""
    min_agreement_area: float = 0.002
    """A fraction of the frame."""
    agreement_keyframes: int = 8
    """Number of keyframes on which the agreement is measured."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep the keyframes as JPEG."""
        is_long = chunk.num_frames > self.long_chunk_frames
        stride, kept = self.keyframe_stride * (2 if is_long else 1), chunk.kept[_KEYFRAMES]
        for index in [index for index in kept if index % stride]:
            del kept[index]
        for index, image in batch.every(stride):
            kept[index] = np.asarray(cv2.imencode(".jpg", image, [cv2.IMWRITE_JPEG_QUALITY, _JPEG_QUALITY])[1])

    def run(self, chunk: Chunk) -> None:
        """Compute features and objectness of the keyframes, unless nothing moves."""
        indices, jpegs = list(chunk.kept[_KEYFRAMES]), list(chunk.kept[_KEYFRAMES].values())
        motion = self._seed_masks(chunk, indices)
        if not motion.any():
            chunk.set_foreground(motion)
            return
        rois = self.roi.select(motion)[indices]
        features, objectness = self._describe(chunk, jpegs, rois, chunk.on_progress)
        cues = {"objectness": Cue(paste_masks(objectness, rois, motion.shape[1:]))}
        chunk.keyframes = Keyframes(indices=indices, jpegs=jpegs, rois=rois, features=features, cues=cues)
        chunk.cues["motion"] = Cue(motion, motion_reliability(mask_area(motion)))

    def _seed_masks(self, chunk: Chunk, indices: list[int]) -> Float[Tensor, "t h w"]:
        """Return the motion masks, or a substitute from the objectness of whole frames where motion is not enough."""
        if self.include_stationary or chunk.num_frames == 1:
            objectness = self._whole_frames(chunk, indices)
            threshold = min(max(otsu_threshold(objectness), self.min_stationary_threshold), 0.5)
            return propagate_keyframes(recentre(objectness, threshold), indices, chunk.flow)
        if (weak := chunk.weak_motion) is not None:
            sample = indices[:: math.ceil(len(indices) / self.agreement_keyframes)]
            fused = logit_mean([Cue(self._whole_frames(chunk, sample)), Cue(weak[sample])])
            if float(fused.flatten(1).quantile(1 - self.min_agreement_area, 1).mean()) > self.min_agreement:
                fused = logit_mean([Cue(self._whole_frames(chunk, indices)), Cue(weak[indices])])
                return propagate_keyframes(fused, indices, chunk.flow)
        return torch.stack(list(chunk.foregrounds()))

    def _whole_frames(self, chunk: Chunk, indices: list[int]) -> Float[Tensor, "n h w"]:
        jpegs = [chunk.kept[_KEYFRAMES][index] for index in indices]
        _, objectness = self._describe(chunk, jpegs, WHOLE_FRAME.repeat(len(jpegs), 1))
        return torch.stack([resize_mask(mask, chunk.segments.frame_shape[1:]) for mask in objectness])

    def _describe(
        self,
        chunk: Chunk,
        jpegs: Sequence[Image],
        rois: Float[Tensor, "n 4"],
        on_progress: Callable[[float], None] = lambda fraction: None,
    ) -> tuple[Float[Tensor, "n c rows columns"], Float[Tensor, "n rows columns"]]:
        """Return the patch features and the objectness of each ROI. All ROIs are resized to their median shape."""
        if chunk.networks.objectness is None:
            raise InputError("the stage ObjectnessPrior got no network: set Networks.objectness, or remove the stage")
        network, outputs = chunk.networks.objectness(), []
        height, width = decode_jpeg(jpegs[0]).shape[:2]
        sides = (rois[:, 2:] - rois[:, :2]).median(0).values
        rows, columns = round(float(sides[1]) * height) or 1, round(float(sides[0]) * width) or 1
        budget = self.input_size if len(chunk.kept[_KEYFRAMES]) > 1 else self.single_image_size
        size = similar_size(rows, columns, budget, _PATCH_PX)
        for start in range(0, len(jpegs), _BATCH_SIZE):
            batch = zip(jpegs[start : start + _BATCH_SIZE], rois[start:], strict=False)
            crops = np.stack([_crop(decode_jpeg(jpeg), roi, size) for jpeg, roi in batch])
            outputs.append(network.segment(torch.from_numpy(crops).permute(0, 3, 1, 2)))
            on_progress(min(1.0, (start + _BATCH_SIZE) / len(jpegs)))
        features = torch.cat([output.features for output in outputs if output.features is not None])
        return features, torch.cat([output.probabilities[:, 1] for output in outputs]).cpu()


def _crop(image: Image, roi: Float[Tensor, " 4"], size: tuple[int, int]) -> Image:
    crop = image[roi_slices(image.shape, roi)]
    interpolation = cv2.INTER_AREA if crop.shape[0] > size[0] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(crop, size[::-1], interpolation=interpolation), np.uint8)
