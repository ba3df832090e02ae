"""The supervised loss of ``ForegroundNetwork``, for rendered masks and for pseudo-labels."""

from __future__ import annotations

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.masks.ids import object_extents
from model.networks.foreground_network import CELL_PX, Foreground
from model.types import LossTerms

# weights, relative to the soft IoU loss
_CROSS_ENTROPY = 4.0
_STALE = 2.0
_BOXES = 0.5

_SMOOTHING_PX = 40.0  # so that a false object also counts in an empty frame


def box_targets(ids: UInt8[np.ndarray, "H W"]) -> Float[np.ndarray, "5 h w"]:
    """Return each cell's distances to the left, top, right and bottom of its object's box, and then its loss weight."""
    middle = CELL_PX // 2
    cells = ids[middle::CELL_PX, middle::CELL_PX]
    table = np.zeros((256, 5), np.float32)
    for number, extent in object_extents(ids).items():
        table[number] = -extent.left, -extent.top, extent.right, extent.bottom, (extent.area + 100) ** -0.5
    targets = table[cells].transpose(2, 0, 1)
    centres = (np.indices(cells.shape)[::-1] * CELL_PX + middle).astype(np.float32)
    targets[:4] = np.maximum(targets[:4] + np.concatenate([centres, -centres]), 0.5)
    return targets


def foreground_loss(
    found: Foreground,
    masks: Float[Tensor, "b H W"],
    weights: Float[Tensor, "b H W"],
    stale: Float[Tensor, "b h w"],
    boxes: Float[Tensor, "b 5 h w"],
) -> LossTerms:
    """Return cross entropy and soft IoU loss of the masks, cross entropy of the ghosts, and IoU loss of the boxes.

    ``weights`` tells how much each pixel counts in the first two.
    """
    probability = found.logits.sigmoid()
    shared = (weights * probability * masks).sum((1, 2))
    union = (weights * (probability + masks)).sum((1, 2)) - shared
    parts = {
        "cross_entropy": F.binary_cross_entropy_with_logits(found.logits, masks, weights),
        "soft_iou_loss": 1 - ((shared + _SMOOTHING_PX) / (union + _SMOOTHING_PX)).mean(),
        "stale_cross_entropy": F.binary_cross_entropy_with_logits(found.stale_logits, stale),
        "box_loss": _box_loss(found.distances_px, boxes[:, :4], boxes[:, 4]),
    }
    total = sum(w * part for w, part in zip((_CROSS_ENTROPY, 1.0, _STALE, _BOXES), parts.values(), strict=True))
    return LossTerms(total=torch.as_tensor(total), parts={name: part.detach() for name, part in parts.items()})


def _box_loss(
    found: Float[Tensor, "b 4 h w"], wanted: Float[Tensor, "b 4 h w"], weights: Float[Tensor, "b h w"]
) -> Float[Tensor, ""]:
    """Return the weighted mean of -log IoU (UnitBox, Yu et al., 2016)."""
    first, second, shared = ((d[:, 0] + d[:, 2]) * (d[:, 1] + d[:, 3]) for d in (found, wanted, found.minimum(wanted)))
    return (weights * ((first + second - shared + 1) / (shared + 1)).log()).sum() / (weights.sum() + 1)
