"""A trained model as a cue: it segments a crop around the pipeline's masks, and both are averaged in logit space."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor

from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, crop_mask, paste_masks, resize_mask, roi_slices
from model.methods.base import Method
from model.video.batching import on_device
from model.video.cache import MeasurementCache, segment_at
from model.video.chunk import Chunk, frames_in
from model.video.cues.fusion import propagate_keyframes
from model.video.keyframes import Keyframes
from model.video.masks import as_tensor
from model.video.roi import RoiSelection
from model.video.spool import ProbabilitySpool

_SIZE = (128, 224)  # of the model's masks in a frame of 16:9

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
    """Return the model's foreground probability of a whole frame, which is 0 outside the ROI.

    A ``cache`` is for models of the default training, which spend their patches at the ROI's aspect ratio.
    """
    crop = as_tensor(image[roi_slices(image.shape, roi)])[None]
    if cache and (tokens := model.frozen_tokens):
        found = segment_at(model, crop, tokens.input_size(crop.shape[2], crop.shape[3]), cache)
    else:
        found = model.segment(crop)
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
