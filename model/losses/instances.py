"""The targets and the loss of ``InstanceNetwork``."""

from __future__ import annotations

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.networks.foreground_network import CELL_PX, Instances
from model.types import LossTerms

NUM_TARGETS = 7
_SPREAD = 0.14  # of a centre's Gaussian, in sides of the box
_CENTRES = 0.6
_BOXES = 3.0
_QUALITY = 2.0


def instance_targets(
    ids: UInt8[np.ndarray, "h w"], is_foreground: Bool[np.ndarray, "h w"], boxes: Float[np.ndarray, "n 4"]
) -> Float[np.ndarray, "7 h w"]:
    """Return for each cell whether it is foreground, its heat, the weight of its box, and its four distances.

    ``boxes`` has left, top, right and bottom by id, in cells. Foreground with the id 0 is no object.
    """
    targets = np.zeros((NUM_TARGETS, *ids.shape), np.float32)
    rows, columns = np.nonzero(ids * is_foreground)
    own = ids[rows, columns]
    points = np.stack([columns, rows]) + 0.5
    box = boxes[own].T
    counts = np.bincount(own)[own]
    centres = np.stack([np.bincount(own, each)[own] for each in points]) / counts
    sides = box[2:] - box[:2]
    squares = np.square((points - centres) / np.maximum(_SPREAD * sides, 0.6)).sum(0)
    nearest = np.full(len(boxes), np.inf)
    np.minimum.at(nearest, own, squares)
    heat = np.exp((nearest[own] - squares) / 2) * np.minimum(1, 6 * counts / sides.prod(0))  # less if mostly hidden
    targets[0] = is_foreground
    targets[1:3, rows, columns] = (heat, (0.5 + 2 * heat) / (counts + 8))
    targets[3:, rows, columns] = CELL_PX * np.maximum(np.concatenate([points - box[:2], box[2:] - points]), 0.1)
    return targets


def instance_loss(found: Instances, targets: Float[Tensor, "7 h w"]) -> LossTerms:
    """Return the quality focal loss of the centres (Li et al., 2020), and the losses of the boxes and their quality."""
    is_foreground = targets[0] > 0
    centres, quality, distances, wanted = (each[..., is_foreground] for each in (*found, targets))
    heat = wanted[1]
    weights = wanted[2]
    true = wanted[3:]
    first, second, shared = ((d[0] + d[2]) * (d[1] + d[3]) for d in (distances, true, distances.minimum(true)))
    iou = (shared + 1) / (first + second - shared + 1)
    count = weights.sum() + 1
    focal = F.binary_cross_entropy_with_logits(centres, heat, reduction="none") * (centres.sigmoid() - heat).square()
    parts = {
        "centre_loss": focal.sum() / count,
        "vote_loss": -(weights * iou.log()).sum() / count,
        "quality_loss": F.binary_cross_entropy_with_logits(quality, iou.detach() * (weights > 0)),
    }
    total = sum(w * part for w, part in zip((_CENTRES, _BOXES, _QUALITY), parts.values(), strict=True))
    return LossTerms(total=torch.as_tensor(total), parts={name: part.detach() for name, part in parts.items()})


def cell_ids(ids: UInt8[np.ndarray, "H W"]) -> UInt8[np.ndarray, "h w"]:
    """Return the id at the centre of each cell, or else any id in it, so that a tiny object has a cell."""
    centres = ids[CELL_PX // 2 :: CELL_PX, CELL_PX // 2 :: CELL_PX]
    anywhere = cv2.dilate(ids, np.ones((CELL_PX, CELL_PX), np.uint8), anchor=(0, 0))[::CELL_PX, ::CELL_PX]
    return np.where(centres > 0, centres, anywhere)
