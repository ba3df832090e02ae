"""A label-free score of a mask: how well it fits the edges of its image and explains its optical flow.

Either part misleads on its own. Optical flow is blurred and includes shadows and spray, so it favours oversized masks;
any object has edges, whether it moves or not. The gate uses ``edge_contrast`` as a part of ``mask_quality``.
"""

from __future__ import annotations

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.images import similar_size
from model.losses.flow_reconstruction import fold_flow, mixture_loss
from model.masks import Image
from model.masks.soft import WHOLE_FRAME, crop_mask

_EDGE_SIZE = (256, 448)
_FLOW_SIZE = (64, 96)
_HALF_CONTRAST = 60.0  # the Sobel response that scores 0.5: a step of 15 levels in 8-bit CIELAB
_EDGE_WEIGHT = 2 / 3


def mask_fit(mask: Bool[Tensor, "h w"], image: Image, flow: Float[Tensor, "2 H W"]) -> float:
    """Return the weighted mean of ``edge_contrast`` and ``explained_flow``, 0..1; 0 for an empty or a full mask."""
    return _EDGE_WEIGHT * edge_contrast(mask, image) + (1 - _EDGE_WEIGHT) * explained_flow(mask, flow)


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


def explained_flow(mask: Bool[Tensor, "h w"], flow: Float[Tensor, "2 H W"]) -> float:
    """Return the fraction of the residual of one quadratic motion that a second one, inside the mask, removes."""
    inside, *components = (crop_mask(each.float().nan_to_num(), WHOLE_FRAME, _FLOW_SIZE) for each in (mask, *flow))
    folded = fold_flow(torch.stack(components)[None], _FLOW_SIZE, "quadratic")
    left = 2 * inside.numel() * mixture_loss(torch.stack([1 - inside, inside])[None], folded)
    return float(((folded.energy[0] - left) / folded.energy[0].clamp_min(1e-3)).clamp(0, 1))
