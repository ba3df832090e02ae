"""Edge contrast, a label-free score of a mask: any object has edges, whether it moves or not."""

from __future__ import annotations

import cv2
import numpy as np
from jaxtyping import Bool
from torch import Tensor

from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, crop_mask

_EDGE_SIZE = (256, 448)
_HALF_CONTRAST = 60.0  # the Sobel response that scores 0.5: a step of 15 levels in 8-bit CIELAB


def edge_contrast(mask: Bool[Tensor, "h w"], image: Image) -> float:
    """Return the mean colour gradient across the mask's boundary, saturated to 0..1."""
    size = similar_size(image.shape[0], image.shape[1], _EDGE_SIZE)
    lab = cv2.cvtColor(cv2.resize(image, size[::-1], interpolation=cv2.INTER_AREA), cv2.COLOR_RGB2Lab)
    gradient, normal = (
        np.stack([cv2.Sobel(each, cv2.CV_32F, *order) for order in ((1, 0), (0, 1))])
        for each in (lab, crop_mask(mask.float(), WHOLE_FRAME, size).numpy())
    )
    length = np.linalg.norm(normal, axis=0).round(3)  # resizing leaves rounding errors inside a mask
    across = np.linalg.norm((gradient * normal[..., None]).sum(0), axis=2) / length.clip(1e-3)
    return float((length * across / (across + _HALF_CONTRAST)).sum() / max(length.sum(), 1e-3))
