"""A model's masks of a few keyframes, without running the teacher a second time."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from model.masks import Image, resize_area
from model.masks.soft import resize_mask
from model.video import VideoPredictor
from model.video.cues.trained import segment_roi
from model.video.pipelines import Guided
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import Window
from tasks.distillation._cache import coarse_masks
from tasks.distillation._report import window_masks


def keyframe_masks(
    predictor: VideoPredictor | None, window: Window, teacher: str, images: Mapping[int, Image]
) -> Bool[Tensor, "t h w"]:
    """Return the masks of some frames, given by their index in the clip, at the size of the window's pseudo-labels.

    None returns the teacher's own masks. A model that is a cue continues from the teacher's stored masks with the steps
    of its pipeline; the teacher's tracks stand in for its own. Any other model segments the whole window.
    """
    places = [window.frames.index(frame) for frame in images]
    labels = read_pseudo_labels(window, teacher)[places] > 127
    size = labels.shape[1], labels.shape[2]
    if predictor is None:
        return torch.from_numpy(labels)
    pipeline, model = predictor.config.pipeline, predictor.networks.cue
    if model is None or not isinstance(pipeline, Guided):
        return torch.from_numpy(window_masks(predictor, window, size)[places])
    (coarse, rois), sharp, masks = coarse_masks(window, teacher), read_pseudo_labels(window, teacher, "is_sharp"), []
    for place, image, label in zip(places, images.values(), labels, strict=True):
        roi, is_sharp = rois[place], bool(sharp[place])
        fused = pipeline.cue.fuse(coarse[place], segment_roi(model, image, roi), roi, is_sharp=is_sharp)
        soft = resize_mask(fused, image.shape[:2])
        levels = (255 * (soft if is_sharp else predictor.refine(image, soft))).round().byte().numpy()
        masks.append((resize_area(levels, size) > 127) & (label | (not is_sharp)))
    return torch.from_numpy(np.stack(masks))
