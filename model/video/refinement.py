"""Refinement: a learned network, or a dense CRF as in the papers, aligns a soft mask with the edges of its frame."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import chain, pairwise
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from model.dense_crf.crf import DenseCrf, crf_preset
from model.masks.shapes import Image
from model.masks.soft import resize_mask
from model.networks.small_unet import SIZE_MULTIPLE
from model.video.batching import batch_size, batches, in_parallel, run_batch, uses_batches
from model.video.masks import as_tensor
from model.video.motion_edges import motion_evidence

_MAX_BATCH_PIXELS = 2**25  # of the frames that wait for the refiner on a GPU: 100 MB, or four frames of 4K

_Box = tuple[slice, slice]
_Crop = tuple[_Box, UInt8[Tensor, "3 _h _w"], Float[Tensor, "_h _w"], Float[Tensor, "3 _h _w"]]
"""A box in a frame, and the scaled image, mask and motion evidence in it. Their size differs from frame to frame."""


class View(NamedTuple):
    """A frame, and those before and after it, whose motion shows the refiner what belongs to an object."""

    image: Image
    neighbours: Sequence[Image] = ()


def with_neighbours(images: Iterable[Image]) -> Iterator[View]:
    """Yield the view of each frame, which reads one frame ahead."""
    for (before, image), (_, after) in pairwise(pairwise(chain([None], images, [None]))):
        assert image is not None
        yield View(image, [each for each in (before, after) if each is not None and each.shape == image.shape])


@dataclass(frozen=True, kw_only=True)
class LearnedRefinement:
    """Runs ``MaskRefiner`` on a crop around the mask, scaled to the object size that the network was trained on."""

    object_side_px: int = 150
    """The crop is scaled so that the mask has the area of a square with this side, within the next three limits."""
    min_side_px: int = 480
    """Minimum of the frame's longer side at that scale."""
    max_side_px: int = 1280
    """Its maximum, beyond which the coarse mask would be blurrier than those of the training."""
    max_pixels: int = 288 * 512
    """Maximum area of the mask's scaled bounding box, which bounds the time."""
    margin_px: int = 40
    """Margin of the scaled crop. A mask cannot grow beyond it."""

    def refine(self, view: View, soft: Float[Tensor, "H W"], network: nn.Module | None) -> Float[Tensor, "H W"]:
        """Return the refined foreground probability. Without a network, a dense CRF takes its place."""
        if network is None:
            return CrfRefinement(max_side_px=640).refine(view, soft)
        crop = self._crop_around(view, soft)
        return self._pasted(soft.shape, crop, _logits(network, [crop])[0])

    def _pasted(
        self, size: Sequence[int], crop: _Crop | None, logits: Float[Tensor, "h w"] | None
    ) -> Float[Tensor, "H W"]:
        refined = torch.zeros(size)
        if crop and logits is not None:
            box, _, coarse, _ = crop
            refined[box] = resize_mask(_without_new_regions(logits, coarse), refined[box].shape).sigmoid()
        return refined

    def _crop_around(self, view: View, soft: Float[Tensor, "H W"]) -> _Crop | None:
        """Return the network's input, or None for an empty mask."""
        inside = (soft > 0.5).numpy().view(np.uint8)
        _, _, width, height = bounds = cv2.boundingRect(inside)
        if not width:
            return None
        lowest, highest = (side / max(soft.shape) for side in (self.min_side_px, self.max_side_px))
        scale = max(lowest, self.object_side_px / np.count_nonzero(inside) ** 0.5)
        scale = min(scale, highest, (self.max_pixels / (width * height)) ** 0.5)
        margin = round(self.margin_px / scale)
        box, coarse, (image, *neighbours) = _crop((view.image, *view.neighbours), soft, bounds, margin, scale)
        return box, as_tensor(image), coarse, torch.from_numpy(motion_evidence(image, coarse.numpy(), neighbours))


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

    def refine(self, view: View, soft: Float[Tensor, "H W"], network: nn.Module | None = None) -> Float[Tensor, "H W"]:
        """Return the refined foreground probability; ``network`` is ignored."""
        crf = _crf(self.preset)
        if self.max_side_px is None:
            return crf.refine_mask(as_tensor(view.image), soft.cpu())
        refined = torch.zeros_like(soft)
        bounds = cv2.boundingRect((soft > 0.5).numpy().view(np.uint8))
        if bounds[2]:
            margin = round(self.margin_fraction * max(soft.shape))
            scale = min(1.0, self.max_side_px / max(soft.shape))
            box, coarse, (image,) = _crop([view.image], soft, bounds, margin, scale)
            refined[box] = resize_mask(crf.refine_mask(as_tensor(image), coarse), soft[box].shape)
        return refined


Refinement = LearnedRefinement | CrfRefinement


def refine_all(
    refinement: Refinement | None, frames: Iterable[tuple[View, Float[Tensor, "_h _w"]]], network: nn.Module | None
) -> Iterator[Float[Tensor, "H W"]]:
    """Resize each mask to its image and refine it: one frame per core, or on a GPU in batches of equal crop size."""

    def resized(frame: tuple[View, Tensor]) -> tuple[View, Tensor]:
        return frame[0], resize_mask(frame[1], frame[0].image.shape[:2])

    if refinement is None:
        yield from (resized(frame)[1] for frame in frames)
        return
    device = torch.device("cpu") if network is None else next(network.parameters()).device
    if network is None or not uses_batches(device) or not isinstance(refinement, LearnedRefinement):
        yield from in_parallel(lambda frame: refinement.refine(*resized(frame), network), frames)
        return
    for batch in batches(frames, lambda frame: batch_size(device, frame[0].image.shape, _MAX_BATCH_PIXELS)):
        crops = list(in_parallel(lambda frame: refinement._crop_around(*resized(frame)), batch))
        sizes = [view.image.shape[:2] for view, _ in batch]
        yield from in_parallel(
            lambda each: refinement._pasted(*each), zip(sizes, crops, _logits(network, crops), strict=True)
        )


def _without_new_regions(logits: Float[Tensor, "h w"], coarse: Float[Tensor, "h w"]) -> Float[Tensor, "h w"]:
    """Negate the regions that miss the coarse mask. Such a speck would get the nearest id, and stretch its box."""
    labels = cv2.connectedComponents((logits > 0).numpy().view(np.uint8))[1]
    is_new = np.bincount(labels.ravel(), (coarse > 0.5).numpy().ravel()) == 0
    return torch.where(torch.from_numpy(is_new[labels]), -logits.abs(), logits)


def _logits(network: nn.Module, crops: Sequence[_Crop | None]) -> list[Float[Tensor, "h w"] | None]:
    samples = [crop[1:] for crop in crops if crop]
    device = next(network.parameters()).device
    found = iter(run_batch(lambda images, *others: network(images.float(), *others), samples, device))
    return [next(found) if crop else None for crop in crops]


def _crop(
    images: Sequence[Image], soft: Float[Tensor, "H W"], bounds: Sequence[int], margin_px: int, scale: float
) -> tuple[_Box, Float[Tensor, "_h _w"], list[Image]]:
    """Return the box around ``bounds`` (left, top, width, height), and the scaled mask and images in it.

    The sides are rounded to multiples of 16, which the network needs, and for which the CRF reuses its spatial kernel.
    """
    left, top, width, height = bounds
    box = np.s_[max(0, top - margin_px) : top + height + margin_px, max(0, left - margin_px) : left + width + margin_px]
    size = tuple(max(1, round(side * scale / SIZE_MULTIPLE)) * SIZE_MULTIPLE for side in soft[box].shape)
    interpolation = cv2.INTER_AREA if scale <= 1 else cv2.INTER_LINEAR
    crops = [np.asarray(cv2.resize(each[box], size[::-1], interpolation=interpolation), np.uint8) for each in images]
    return box, resize_mask(soft[box], size), crops


@cache
def _crf(preset: str) -> DenseCrf:
    return DenseCrf(crf_preset(preset))
