"""What earlier releases had: settings that are accepted with a warning, and a fusion that no pipeline uses."""

from __future__ import annotations

import warnings
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.soft import roi_slices


@dataclass(frozen=True)
class WithFormerSettings:
    """Base of settings whose ``InitVar`` fields are deprecated."""

    def __post_init__(self, *values: object) -> None:
        former = [each for each in self.__dataclass_fields__.values() if str(each.type).startswith("InitVar")]
        for setting, value in zip(former, values, strict=True):
            if value != setting.default:
                message = f"{type(self).__name__}.{setting.name} has no effect any more and can be left out"
                warnings.warn(message, DeprecationWarning, stacklevel=3)


def erased(
    mask: Float[Tensor, "h w"], found: Float[Tensor, "h w"], roi: Float[Tensor, " 4"], trust: Float[Tensor, ""]
) -> Float[Tensor, "h w"]:
    """Return ``TrainedCue.fuse(is_sharp=True)``: the mask's large regions, less what is far from the model's mask."""
    inside = mask > 0.5
    area_px = mask[roi_slices(mask.shape, roi)].numel()
    disk = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, [2 * round(0.02 * area_px**0.5) + 1] * 2)
    regions = cv2.connectedComponents(inside.numpy().view(np.uint8))[1]
    is_small = torch.from_numpy((np.bincount(regions.ravel()) < 0.014 * area_px)[regions])
    wide = torch.from_numpy(cv2.dilate(found.numpy(), disk)).logit(0.002)
    return mask.where(is_small | ~inside, mask.logit(0.02).lerp(wide, 0.8 * trust).sigmoid().minimum(mask))
