"""The SAM 2 image embedding of an ROI, with prompts and masks in the pixel coordinates of the full frame."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import cv2
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks import Mask, Picture, Pixel, Roi
from model.sam2._decoder import Point
from model.sam2._encoder import Features
from model.sam2._memory import Memory
from model.sam2._network import Sam2

_INPUT_SIZE = (448, 448)  # a multiple of the encoder's attention windows; smaller inputs are faster but less accurate
_MASK_SIZE = (_INPUT_SIZE[0] // 4, _INPUT_SIZE[1] // 4)
_MIN_STABILITY, _HIGH_STABILITY = 0.5, 0.8  # objects have a stable boundary; patches of background do not
_CONFIDENT_LOGIT = 2.0


@dataclass(frozen=True, eq=False)
class TrackMemory:
    """SAM 2's memory of an object.

    Attributes:
        prompted: Memory of the clicked frame.
        recent: Memory of the last keyframe in which the object was found.
        is_thin: Whether the object is only a few pixels wide at SAM 2's mask resolution.
    """

    prompted: Sequence[Memory]
    recent: Sequence[Memory]
    is_thin: bool


@dataclass(frozen=True, eq=False)
class Embedding:
    """The encoded ROI of a frame. ``size`` is the height and width of the full frame."""

    network: Sam2
    roi: Roi
    features: Features
    size: tuple[int, int]

    @classmethod
    def of(cls, network: Sam2, image: Picture, roi: Roi) -> Embedding:
        """Run the image encoder, which takes ten times as long as any other method here."""
        features = network.encode(torch.from_numpy(roi.resized(image, _INPUT_SIZE)).to(network.device))
        return cls(network, roi, features, (image.shape[0], image.shape[1]))

    def candidates(self, point: Pixel) -> list[tuple[Mask, float]]:
        """Return the stable masks for a single positive point, each with its predicted IoU, best first."""
        output = self.network.outline(self.features, [Point(*self.roi.normalise(point), "inside")])
        ranked = sorted(zip(output.logits[1:], output.quality[1:].tolist(), strict=True), key=lambda each: -each[1])
        masks = ((self._mask(logits), quality) for logits, quality in ranked if _stability(logits) > _MIN_STABILITY)
        return [(mask, quality) for mask, quality in masks if mask[point[::-1]]]

    def refine(self, mask: Mask, clicks: Mapping[Pixel, bool], *, mask_logit: float, may_grow: bool) -> Mask:
        """Prompt SAM 2 with a mask and points.

        Args:
            mask: The mask prompt.
            clicks: The point prompts, True for positive ones.
            mask_logit: The logit magnitude of the mask prompt.
            may_grow: If False, the mask's bounding box is added as a box prompt.
        """
        points = [Point(*self.roi.normalise(at), "inside" if label else "outside") for at, label in clicks.items()]
        if not may_grow:
            left, top, width, height = cv2.boundingRect(mask.view("uint8"))
            first, last = self.roi.normalise((left, top)), self.roi.normalise((left + width, top + height))
            points = [Point(*first, "top left"), Point(*last, "bottom right"), *points]
        return self._mask(self.network.outline(self.features, points, self._logits(mask, mask_logit)).logits[0])

    def encode_memory(self, mask: Mask) -> Memory:
        """Run the memory encoder on an object's mask, to track it into other frames."""
        return self.network.remember(self.features, self._soft_mask(mask, _INPUT_SIZE))

    def track(self, memory: TrackMemory, prior: Mask, prior_logit: float) -> Mask | None:
        """Return the mask of a tracked object, biased by ``prior_logit`` towards ``prior``; None if it is absent."""
        output = self.network.find(self.features, memory.prompted, memory.recent)
        logits = output.logits[1 + output.quality[1:].argmax()]
        mask = self._mask(logits + self._logits(prior, prior_logit))
        if memory.is_thin and _stability(logits) < _HIGH_STABILITY:  # else it bleeds into the background over time
            mask &= (prior | self._mask(logits - _CONFIDENT_LOGIT)) & (_stability(logits) > _MIN_STABILITY)
        return mask if output.presence > 0 and mask.any() else None

    def _mask(self, logits: Float[Tensor, "h w"]) -> Mask:
        return self.roi.paste_mask(logits.cpu().numpy(), self.size)

    def _logits(self, mask: Mask, magnitude: float) -> Float[Tensor, "h w"]:
        return magnitude * (2 * self._soft_mask(mask, _MASK_SIZE) - 1)

    def _soft_mask(self, mask: Mask, size: tuple[int, int]) -> Float[Tensor, "h w"]:
        return torch.from_numpy(self.roi.soft_mask(mask, size)).to(self.network.device)


def _stability(logits: Float[Tensor, "h w"]) -> float:
    """Return SAM's stability score: the IoU of the masks thresholded at logits +1 and -1."""
    return float((logits > 1).sum() / (logits > -1).sum().clamp(min=1))
