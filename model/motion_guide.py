"""Adds supervision by pseudo-labels from the bundled motion network to any method. No human labels are involved.

A method's own loss only measures how well its segments explain the optical flow, which almost any segmentation does for
the first hundreds of steps. Motion masks group pixels from the first step. The last segment becomes the foreground::

    loss   = method's loss + weight * mask_loss(last segment, target)
    target = mean of the motion mask and its dense CRF refinement
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.dense_crf import DenseCrf, crf_preset
from model.errors import InputError
from model.fitting import mask_loss
from model.images import resize_image
from model.methods.base import Method, Segmenter
from model.types import FramePair, LossTerms, PairPart

MOVING = "moving"
"""Key of the pseudo-label in a sample, [h, w]: the probability that a pixel of the first frame moves independently."""

_CONFIDENT, _MIN_CONFIDENT_FRACTION = 0.9, 0.005
"""The objectness head trains only on frames in which this fraction of the pixels exceeds this probability. A camera
that follows a car gives weak masks that miss the car, and those would teach the head that cars are background."""

MASK_SIZE = (128, 224)
"""Rows and columns that pseudo-labels are resized to, so that they can be batched."""


class MotionGuided(nn.Module):
    """Training wrapper that adds the pseudo-label loss to a method. Only the wrapped method is published."""

    def __init__(self, method: Method, motion: Segmenter, weight: float) -> None:
        """``motion`` is a frozen segmenter whose segment 1 is the motion mask; ``weight`` scales the added loss."""
        super().__init__()
        self.method = method
        self._motion = (motion,)  # the tuple hides it from parameters(), to() and state_dict()
        self._weight = weight
        self._crf = DenseCrf(crf_preset("gwm"))

    @property
    def reads(self) -> Sequence[PairPart]:
        """The parts of a frame pair that the method or the motion network needs."""
        return tuple(dict.fromkeys((*self.method.reads, "image", "flow")))

    @torch.no_grad()
    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return the method's sample with the pseudo-label added."""
        moving = self._motion[0].segment(pair.image[None], pair.flow[None]).probabilities[0, 1]
        if self.method.has_own_loss:  # not for the head: its patches are too coarse, and the CRF cuts windows off cars
            image = resize_image(pair.image[None].float(), (moving.shape[0], moving.shape[1]))[0]
            moving = (moving + self._crf.refine_mask(image.round().to(torch.uint8), moving)) / 2
        mask = F.interpolate(moving[None, None], MASK_SIZE, mode="area")[0, 0]
        return {**self.method.prepare(pair), MOVING: mask.half()}

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the sum of both losses."""
        terms = self.method({name: value for name, value in batch.items() if name != MOVING}, progress)
        if terms.masks is None:
            raise InputError(f"{type(self.method).__name__} can not learn from motion masks: its loss has no masks")
        num_pairs = len(batch[MOVING])
        found = terms.masks[:num_pairs, -1].float()  # first frames only; some methods segment the second ones too
        target = _crop(batch[MOVING].float(), terms.windows, (found.shape[-2], found.shape[-1]))
        if not self.method.has_own_loss:  # a frame without motion may still show objects
            moves = (batch[MOVING] > _CONFIDENT).float().mean((1, 2)) >= _MIN_CONFIDENT_FRACTION
            found, target = found[moves], target[moves]
        loss = mask_loss(found, target) if len(found) else 0 * terms.total
        return LossTerms(
            total=terms.total + self._weight * loss,
            parts={**terms.parts, "motion_masks": loss.detach()},
            images=terms.images,
            masks=terms.masks,
            windows=terms.windows,
        )

    def after_step(self) -> None:
        """Call the method's ``after_step``."""
        self.method.after_step()


def _crop(
    masks: Float[Tensor, "b H W"], windows: Float[Tensor, "n 2 3"] | None, size: tuple[int, int]
) -> Float[Tensor, "b h w"]:
    """Crop the masks like the first frames of the batch, and resize them to ``size``."""
    if windows is None:
        return F.interpolate(masks[:, None], size, mode="area")[:, 0]
    grid = F.affine_grid(windows[: len(masks)].to(masks.device), [len(masks), 1, *size], align_corners=False)
    return F.grid_sample(masks[:, None], grid, padding_mode="border", align_corners=False)[:, 0]
