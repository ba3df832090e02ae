"""Applies a model of the default training to crops around objects: as a cue of the pipeline, or alone on a photo."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, crop_mask, paste_masks, resize_mask, roi_slices
from model.methods.base import Method
from model.types import Segmentation
from model.video.batching import on_device
from model.video.cache import MeasurementCache, segment_image
from model.video.chunk import Chunk, frames_in
from model.video.cues.fusion import propagate_keyframes
from model.video.keyframes import Keyframes, RoiSelection
from model.video.masks import as_tensor
from model.video.spool import ProbabilitySpool

_SIZE = (128, 224)  # of the model's masks in a frame of 16:9
_PHOTO_SIZE = (192, 256)  # of the mask of a photo in 4:3
_MAX_CROP_AREA = 0.6  # of the photo; a second pass on a larger crop would show nothing new

# so that a confident model can overrule the pipeline
_MODEL_CLAMP = 0.002
_PIPELINE_CLAMP = 0.02


def rois_around(masks: Iterable[Float[Tensor, "h w"]], frame_rate: float) -> Float[Tensor, "t 4"]:
    """Return the region of interest (ROI) of each frame, on which the model is trained and applied."""
    small = [crop_mask(mask, WHOLE_FRAME, _mask_size(mask.shape)) for mask in masks]
    return RoiSelection().select(torch.stack(small), frame_rate)


def segment_roi(
    model: Method, image: Image, roi: Float[Tensor, " 4"], cache: MeasurementCache | None = None
) -> Float[Tensor, "h w"]:
    """Return the model's foreground probability of a whole frame, which is 0 outside the ROI."""
    crop = image[roi_slices(image.shape, roi)]
    found = segment_image(model, crop, cache) if cache and model.frozen_tokens else model.segment(as_tensor(crop)[None])
    segments = found.probabilities.cpu()
    return paste_masks(segments[:, list(model.foreground)].sum(1), roi[None], _mask_size(image.shape))[0]


@dataclass(frozen=True, kw_only=True)
class TrainedCue:
    """Corrects the masks of the default pipeline with a model of the default training.

    A model that does not cover what moves in a frame does not know the object, so it counts less there. Weighing each
    connected region on its own was 1.5 J worse, because it protects the pipeline's false regions.
    """

    interval_seconds: float = 1 / 9
    """Time between the frames that the model segments, at least two frames. Optical flow propagates its masks."""
    weight: float = 0.5
    """The model's largest fraction of the mean."""
    coverage: tuple[float, float] = (0.1, 0.6)
    """The weight rises from 0 to ``weight`` between these mean probabilities of the model on the pipeline's mask."""
    precision: tuple[float, float] = (0.6, 0.9)
    """The weight of what the model adds rises likewise between these fractions of its mask inside the pipeline's. A
    model that finds much more than what moves has found stationary objects."""

    def correct(
        self,
        chunk: Chunk,
        masks: ProbabilitySpool,
        model: Method,
        keyframes: Keyframes | None = None,
        cache: MeasurementCache | None = None,
    ) -> ProbabilitySpool:
        """Return the fused masks of a chunk.

        The model does not run again on ``keyframes`` that hold its masks.
        """
        rois = rois_around(masks.groups(), chunk.frame_rate)
        has_mask = [each.max() > 0.5 for each in masks.groups()]
        if not any(has_mask):
            return masks
        stride = 1 if chunk.is_stills else max(2, frames_in(self.interval_seconds, chunk.frame_rate))
        indices = list(range(0, len(chunk), stride))
        size = _mask_size(chunk.images[0].shape)
        known: dict[int, Tensor] = {}
        if keyframes and keyframes.trained is not None:
            known.update(zip(keyframes.indices, paste_masks(keyframes.trained, keyframes.rois, size), strict=True))
        indices = sorted({*known, *(indices if chunk.is_stills else chunk.flow.nearest_computed(indices))})

        def segment(index: int) -> Tensor:
            return segment_roi(model, chunk.images[index], rois[index], cache)

        missing = [n for n in indices if n not in known and any(has_mask[max(0, n - stride + 1) : n + stride])]
        known.update(zip(missing, on_device(segment, missing, next(model.parameters()).device), strict=True))
        found = torch.stack([known.get(index, torch.zeros(size)) for index in indices])
        return ProbabilitySpool(map(self.fuse, masks.groups(), propagate_keyframes(found, indices, chunk.flow)))

    def fuse(self, mask: Float[Tensor, "h w"], found: Float[Tensor, "_h _w"]) -> Float[Tensor, "h w"]:
        """Return the fusion of the pipeline's ``mask`` of one frame with what the model ``found``."""
        inside = mask > 0.5
        found = resize_mask(found, mask.shape)
        if not inside.any():
            return mask
        trust = _ramp(found[inside].mean(), *self.coverage)
        before = mask.logit(_PIPELINE_CLAMP)
        change = self.weight * trust * (found.logit(_MODEL_CLAMP) - before)
        precision = (found[inside] > 0.5).sum() / (found > 0.5).sum().clamp_min(1)
        return (before + change.where(change < 0, change * _ramp(precision, *self.precision))).sigmoid()


def _ramp(value: Float[Tensor, ""], low: float, high: float) -> Float[Tensor, ""]:
    return ((value - low) / (high - low)).clamp(0, 1)


def _mask_size(shape: tuple[int, ...]) -> tuple[int, int]:
    return similar_size(shape[0], shape[1], _SIZE)


class Photo(NamedTuple):
    """The foreground of a single image, and the features of its last pass, which tell its objects apart."""

    mask: Float[Tensor, "h w"]
    keyframes: Keyframes | None = None
    warnings: tuple[str, ...] = ()


def main_object(head: Method, image: Image, cache: MeasurementCache | None) -> Photo:
    """Return the main object of a photo by the bundled head. A small one is segmented again in a crop around it."""

    def segment(roi: Float[Tensor, " 4"]) -> Photo:
        found = segment_image(head, image[roi_slices(image.shape, roi)], cache, allows_bfloat16=True)
        objects = found.probabilities[0, -2:].sum(0).cpu()  # those that cannot move, and those that can
        size = similar_size(image.shape[0], image.shape[1], _PHOTO_SIZE)
        return _photo(paste_masks(_surest_regions(objects)[None], roi[None], size)[0], roi, found)

    whole = segment(WHOLE_FRAME)
    roi = rois_around([whole.mask], 1.0)[0]
    return whole if (roi[2:] - roi[:2]).prod() > _MAX_CROP_AREA else segment(roi)


def learned_objects(model: Method, image: Image, cache: MeasurementCache) -> Photo:
    """Return the objects that a user's model knows, which may be none. A first pass finds the ROI for a second one."""
    roi = rois_around([segment_roi(model, image, WHOLE_FRAME, cache)], 1.0)[0]
    mask = segment_roi(model, image, roi, cache)
    if not model.frozen_tokens:
        return Photo(mask)
    return _photo(mask, roi, segment_image(model, image[roi_slices(image.shape, roi)], cache))


def _photo(mask: Float[Tensor, "h w"], roi: Float[Tensor, " 4"], found: Segmentation) -> Photo:
    assert found.features is not None
    objectness = crop_mask(mask, roi, found.features.shape[2:])[None]
    size = (mask.shape[0], mask.shape[1])
    keyframes = Keyframes(indices=[0], rois=roi[None], features=found.features, objectness=objectness, size=size)
    return Photo(mask, keyframes)


def _surest_regions(soft: Float[Tensor, "h w"]) -> Float[Tensor, "h w"]:
    """Remove the regions whose highest logit is less than half that of the best one."""
    count, labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))
    peaks = np.zeros(count)
    np.maximum.at(peaks, labels, soft.logit(1e-7).numpy())
    return soft * torch.from_numpy((labels == 0) | (2 * peaks >= peaks.max())[labels])
