"""Computes the motion masks and features that ``mask_quality`` needs, from raw change and the bundled networks."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import downscale, resize_linear
from model.masks.shapes import Image, Mask, select_components
from model.masks.soft import resize_mask, roi_slices
from model.metrics.quality import Masks, QualityCues, RoiFeatures, mask_quality
from model.optical_flow.dis import DisEstimator
from model.types import CLEAR_CHANGE
from model.video.cues.trained import rois_around
from tasks.promotion.excerpts import spread
from tasks.registry.model_files import load_model, load_motion_model
from tasks.weights.bundled import GWM_MODEL

MIN_AREA = 0.002
"""A mask that covers a smaller fraction of the frame counts as empty."""

_SIDE_PX = 448
_NUM_WITH_FEATURES = 4
_FALSE_MASK_PENALTY = 0.3  # about what finding a faint object gains
_MIN_CHANGED = 0.1  # of a motion mask


def score_masks(masks: Masks, cues: QualityCues) -> float:
    """Return ``mask_quality``; or a penalty, so that masks far from any object are worse than none."""
    return mask_quality(masks, cues) or -_FALSE_MASK_PENALTY * float(masks.any((1, 2)).mean())


class CueExtractor:
    """Holds the motion network, and DINOv2 if ``with_features``."""

    def __init__(self, device: str = "cpu", *, with_features: bool = True) -> None:
        self._device = device
        self._flow = DisEstimator()
        self._motion = load_motion_model(device).method
        self._backbone = load_model(str(GWM_MODEL), device=device).method if with_features else None

    def __call__(
        self,
        read: Callable[[Sequence[int]], list[Image]],
        frames: Sequence[int],
        labels: Masks,
        changes: Sequence[Float[np.ndarray, "_h _w"]],
    ) -> QualityCues:
        """Return the cues of some frames of a clip, whose images ``read`` returns.

        ``labels`` are the teacher's masks of these frames, and ``changes`` are from ``model.video.change.changes_in``.
        """
        images = read(frames)
        flowing = (self._flowing(read([frame, frame + 1, frame - 1]), labels.shape[1:]) for frame in frames)
        moving = np.stack(list(map(_moving, flowing, changes)))
        subject = labels if labels.any() else moving
        rois = rois_around(torch.from_numpy(subject).float(), 1.0)
        features = []
        if self._backbone is not None:
            for frame in spread(np.flatnonzero(subject.any((1, 2))).tolist(), _NUM_WITH_FEATURES):
                crop = images[frame][roi_slices(images[frame].shape, rois[frame])]
                found = self._backbone.segment(_channels_first(crop)[None]).features
                assert found is not None
                features.append(RoiFeatures(frame=frame, roi=rois[frame], features=found[0].cpu()))
        small = [downscale(image, _SIDE_PX) for image in images]
        return QualityCues(images=small, moving=moving, objects=labels | moving, features=features)

    def _flowing(self, images: Sequence[Image], size: tuple[int, ...]) -> Mask:
        """Return what moves in the first image, on average over its optical flow to the others."""
        first, *others = (_channels_first(downscale(image, _SIDE_PX)) for image in images)
        flows = self._flow.flow([(self._flow.encode(first), self._flow.encode(other)) for other in others])
        batch = first.expand(len(others), -1, -1, -1).to(self._device)
        soft = self._motion.segment(batch, torch.stack(list(flows)).to(self._device)).probabilities[:, 1].mean(0)
        mask = (resize_mask(soft.cpu(), size) > 0.5).numpy()
        return mask if mask.mean() >= MIN_AREA else np.zeros_like(mask)


def _moving(flowing: Mask, change: Float[np.ndarray, "_h _w"]) -> Mask:
    """Return what clearly changes, and the motion masks around it. Those alone also mark noise in faint footage."""
    is_changed = resize_linear(change, flowing.shape) > CLEAR_CHANGE
    large = select_components(is_changed, is_changed, lambda area, _: area >= MIN_AREA / 4 * flowing.size)
    confirmed = select_components(flowing, is_changed, lambda area, changed: changed > _MIN_CHANGED * area)
    return np.asarray(large | confirmed)


def _channels_first(image: Image) -> Tensor:
    return torch.from_numpy(np.ascontiguousarray(image)).permute(2, 0, 1)
