"""Refinement: a dense CRF aligns a soft mask with the edges of its frame."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.dense_crf import DenseCrf, crf_preset
from model.video._masks import Image, as_tensor, resize_mask

_SIDE_MULTIPLE = 16  # crops then often have equal sizes, for which the CRF reuses its spatial kernel


@dataclass(frozen=True, kw_only=True)
class CrfRefinement:
    """Refines one frame at a time, on the CPU. A whole frame of 480 x 854 takes about 0.3 s and 140 MB."""

    preset: str = "gwm"
    """The kernel parameters, by the paper that they come from: ``gwm`` or ``rcf``."""
    max_side_px: int | None = None
    """Refine only a crop around the mask, at the scale of a frame with at most this longer side. With None, the whole
    frame is refined at full resolution as in the papers, which takes several times as long."""
    margin_fraction: float = 0.05
    """Margin of that crop, as a fraction of the frame's longer side. A mask cannot grow beyond it."""

    def __post_init__(self) -> None:
        crf_preset(self.preset)  # raises InputError for an unknown name

    def refine(self, image: Image, soft: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Return the refined foreground probability."""
        crf = _crf(self.preset)
        if self.max_side_px is None:
            return crf.refine_mask(as_tensor(image), soft.cpu())
        refined = torch.zeros_like(soft)
        left, top, width, height = cv2.boundingRect((soft > 0.5).numpy().view(np.uint8))
        if width:
            margin, scale = round(self.margin_fraction * max(soft.shape)), min(1.0, self.max_side_px / max(soft.shape))
            box = np.s_[max(0, top - margin) : top + height + margin, max(0, left - margin) : left + width + margin]
            size = tuple(max(1, round(side * scale / _SIDE_MULTIPLE)) * _SIDE_MULTIPLE for side in soft[box].shape)
            crop = np.asarray(cv2.resize(image[box], size[::-1], interpolation=cv2.INTER_AREA), np.uint8)
            refined[box] = resize_mask(crf.refine_mask(as_tensor(crop), resize_mask(soft[box], size)), soft[box].shape)
        return refined


@cache
def _crf(preset: str) -> DenseCrf:
    return DenseCrf(crf_preset(preset))
