"""The training objective: a method's own loss plus weighted losses on pseudo-labels. No human labels are involved.

A method's own loss only measures how well its segments explain the optical flow, which almost any segmentation does for
the first hundreds of steps. Pseudo-labels group pixels from the first step. The last segment becomes the foreground::

    loss = method's loss + sum over the terms of weight * mask_loss(last segment, the term's target)
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import ClassVar

import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn
from torch import distributed as dist
from torch.nn import functional as F

from model.dense_crf.crf import DenseCrf, crf_preset
from model.errors import InputError
from model.fitting import mask_loss
from model.foreground.saliency import global_motion
from model.images import resize_image
from model.masks.soft import resize_mask
from model.methods.base import Method, Segmenter
from model.methods.frame_pairs import crop
from model.refinement import Refinement
from model.types import CLEAR_CHANGE, QUIET_CHANGE, FramePair, LossTerms, PairPart

_CONFIDENT = 0.9
_MIN_CONFIDENT_FRACTION = 0.005
"""The objectness head trains only on frames in which this fraction of the pixels exceeds this probability. A camera
that follows a car gives weak masks that miss the car, and those would teach the head that cars are background."""

_MIN_RECALL = 0.5
_RECALL_WEIGHT = 0.5

_CLEAR_FLOW = 5.0
_MIN_FLOW_NOISE_PX = 0.05
_PATCH_PX = 9  # about the side of one of the backbone's patches in a label
_MIN_CHANGED = 0.25  # of a patch; less is a speck or a glint

MASK_SIZE = (128, 224)
"""Rows and columns that pseudo-labels are resized to, so that they can be batched."""


class MaskTerm(ABC):
    """A source of pseudo-labels, and the weight of the loss on them."""

    name: ClassVar[str]
    """Key of the pseudo-label in a sample, and of the loss in the metrics."""
    reads: ClassVar[tuple[PairPart, ...]]

    def __init__(self, weight: float, segments: Sequence[int] = (-1,)) -> None:
        """The sum of ``segments`` is compared with the pseudo-label."""
        self.weight = weight
        self.segments = list(segments)

    @abstractmethod
    def target(self, pair: FramePair) -> Float[Tensor, "h w"]:
        """Return the foreground probability of the first frame; NaN where it is unknown."""

    def is_usable(self, targets: Float[Tensor, "b h w"]) -> Bool[Tensor, " b"]:
        """Return which samples contribute to the loss."""
        return targets.new_ones(len(targets), dtype=torch.bool)

    def loss(self, found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
        """Return the loss of the usable samples. Both masks are 0 where the label is unknown."""
        return mask_loss(found, target)


class TeacherMasks(MaskTerm):
    """The stored masks of a teacher, which come with the frame pair."""

    name = "teacher_masks"
    reads: ClassVar[tuple[PairPart, ...]] = ("pseudo_label",)

    def target(self, pair: FramePair) -> Float[Tensor, "h w"]:
        """Return the pair's pseudo-label."""
        return pair.pseudo_label / 255

    def is_usable(self, targets: Float[Tensor, "b h w"]) -> Bool[Tensor, " b"]:
        """Leave out empty masks. Many show an object that stands still, or that the camera follows."""
        return targets.amax((1, 2)) > 0.5


class FootageLabels(TeacherMasks):
    """The teacher's masks with a margin, which holds their shadows, and elsewhere what the footage itself shows.

    Clear change is foreground unless it is a speck, what is quiet is background, and the rest is ignored. So is a
    margin around the change, or an object of a patch's size would teach mostly background. Frames without an object
    count too, since they show which scenery is none.
    """

    reads = ("pseudo_label", "change", "flow")

    def target(self, pair: FramePair) -> Float[Tensor, "h w"]:
        """Return the labels at the size of the teacher's."""
        teacher = super().target(pair)
        size = teacher.shape
        change = resize_mask(pair.change.float(), size)
        flow = resize_mask(_flow_over_noise(pair.flow), size)
        is_near = _local_fraction(teacher > 0.5, 2 * _PATCH_PX - 1) > 0
        moves = (change > CLEAR_CHANGE) & ~is_near
        moves &= _local_fraction(moves, _PATCH_PX) > _MIN_CHANGED
        is_quiet = (change < QUIET_CHANGE) & (flow < _CLEAR_FLOW) & (_local_fraction(moves, _PATCH_PX) == 0)
        return torch.where(is_near, teacher, torch.where(moves | is_quiet, moves.float(), torch.nan))

    def is_usable(self, targets: Float[Tensor, "b h w"]) -> Bool[Tensor, " b"]:
        """Use every sample."""
        return MaskTerm.is_usable(self, targets)

    def loss(self, found: Float[Tensor, "b h w"], target: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
        """Add a penalty while the batch's recall is low.

        If the labels miss most objects, ``mask_loss`` alone is lowest for empty masks. Cross entropy would prevent that
        too, but it makes the model learn the false labels, such as moving light.
        """
        own = torch.stack([(found * target).sum(), target.sum(), found.new_tensor(len(found))])
        hits, labelled, num_samples = _sum_over_workers(own.detach())
        hits = hits + (own[0] - own[0].detach()) * num_samples / len(found)  # the workers' gradients are averaged
        shortfall = (_MIN_RECALL * (labelled + 1e-6) / (hits + 1e-6)).log()
        return super().loss(found, target) + _RECALL_WEIGHT * shortfall.clamp_min(0)


def _local_fraction(mask: Bool[Tensor, "h w"], side_px: int) -> Float[Tensor, "h w"]:
    """Return the fraction of the square around each pixel that the mask covers."""
    return F.avg_pool2d(mask[None].float(), side_px, 1, side_px // 2)[0]


def _flow_over_noise(flow: Float[Tensor, "2 h w"]) -> Float[Tensor, "h w"]:
    """Return the length of the optical flow without the camera's motion, in multiples of its median."""
    flow = flow[None].float().nan_to_num(0.0, 0.0, 0.0)
    length = (flow - global_motion(flow))[0].norm(dim=0)
    return length / (length.median() + _MIN_FLOW_NOISE_PX)


class MotionMasks(MaskTerm):
    """The masks of a frozen motion network, whose segment 1 is what moves."""

    name = "motion_masks"
    reads = ("image", "flow")

    def __init__(self, motion: Segmenter, weight: float, *, is_only_loss: bool = False) -> None:
        """``is_only_loss`` is for the objectness head, which skips the CRF and the frames without clear motion."""
        super().__init__(weight)
        self._motion = motion
        self._is_only_loss = is_only_loss
        self._crf = DenseCrf(crf_preset("gwm"))

    def target(self, pair: FramePair) -> Float[Tensor, "h w"]:
        """Return the mean of the motion mask and its dense CRF refinement."""
        moving = self._motion.segment(pair.image[None], pair.flow[None]).probabilities[0, 1]
        if self._is_only_loss:  # the head's patches are too coarse, and the CRF cuts windows off cars
            return moving
        image = resize_image(pair.image[None].float(), (moving.shape[0], moving.shape[1]))[0]
        return (moving + self._crf.refine_mask(image.round().to(torch.uint8), moving)) / 2

    def is_usable(self, targets: Float[Tensor, "b h w"]) -> Bool[Tensor, " b"]:
        """For the objectness head, leave out frames without motion, which may still show objects."""
        if not self._is_only_loss:
            return super().is_usable(targets)
        return (targets > _CONFIDENT).float().mean((1, 2)) >= _MIN_CONFIDENT_FRACTION


class Objective(nn.Module):
    """Training wrapper that adds mask terms to the loss of a method or of its refinement stage."""

    def __init__(self, trained: Method | Refinement, terms: Sequence[MaskTerm] = ()) -> None:
        super().__init__()
        self.trained = trained
        self._terms = tuple(terms)

    @property
    def _method(self) -> Method:
        return self.trained.method if isinstance(self.trained, Refinement) else self.trained

    @property
    def reads(self) -> Sequence[PairPart]:
        """The parts of a frame pair that the method or any term needs."""
        return tuple(dict.fromkeys((*self._method.reads, *(part for term in self._terms for part in term.reads))))

    @torch.no_grad()
    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return the method's sample with the pseudo-labels added."""
        targets = {
            term.name: F.interpolate(term.target(pair)[None, None], MASK_SIZE, mode="area")[0, 0].half()
            for term in self._terms
        }
        return {**self._method.prepare(pair), **targets}

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the weighted sum of all losses."""
        names = {term.name for term in self._terms}
        result = self.trained({name: value for name, value in batch.items() if name not in names}, progress)
        for term in self._terms:
            if result.masks is None:
                raise InputError(f"{type(self._method).__name__} can not learn from pseudo-labels: it has no masks")
            targets = batch[term.name]
            found = result.masks[: len(targets), term.segments].float().sum(1)  # second frames may follow
            target = _crop(targets.float(), result.windows, (found.shape[-2], found.shape[-1]))
            if not (usable := term.is_usable(targets)).all():
                found = found[usable]
                target = target[usable]
            loss = term.loss(found * ~target.isnan(), target.nan_to_num(0.0)) if len(found) else 0 * result.total
            loss = loss * _worker_weight(usable)
            parts = {**result.parts, term.name: loss.detach()}
            result = replace(result, total=result.total + term.weight * loss, parts=parts)
        return result

    def after_step(self) -> None:
        """Forward the hook."""
        self.trained.after_step()


def _worker_weight(usable: Bool[Tensor, " b"]) -> Float[Tensor, ""]:
    """Return the factor that turns the workers' weighted mean of a loss into its mean over all usable samples."""
    counts = torch.stack([usable, torch.ones_like(usable)]).float().sum(1)
    own_fraction = counts[0] / counts[1]
    counts = _sum_over_workers(counts)
    return own_fraction / (counts[0].clamp_min(1) / counts[1])


def _sum_over_workers(values: Float[Tensor, " n"]) -> Float[Tensor, " n"]:
    total = values.clone()
    if dist.is_available() and dist.is_initialized():
        dist.all_reduce(total)
    return total


def _crop(
    masks: Float[Tensor, "b H W"], windows: Float[Tensor, "n 2 3"] | None, size: tuple[int, int]
) -> Float[Tensor, "b h w"]:
    """Crop the masks like the first frames of the batch, and resize them to ``size``."""
    if windows is None:
        return F.interpolate(masks[:, None], size, mode="area")[:, 0]
    return crop(masks[:, None], windows[: len(masks)], size)[:, 0]
