"""A window of a frame as SAM 2 sees it: masks and clicks go in and come out in pixels of the frame."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import cv2
import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import WeightsError
from model.sam2 import Features, Memory, Point, Sam2
from model.weights import load_state_dict
from tasks.compute import own_device
from tasks.review.pixels import Mask, Pixel, Window
from tasks.settings import Settings
from tasks.storage import OnBytes
from tasks.visualisation.pictures import Picture
from tasks.weights import CLICK_WEIGHTS, fetch_weights

_logger = logging.getLogger(__name__)

_SIZE = (448, 448)  # the network's windows fill it exactly; 384 takes a quarter less time, and costs 1.2 J
_MASK_SIZE = (_SIZE[0] // 4, _SIZE[1] // 4)
_CLEAR, _SHARP = 0.5, 0.8  # of ``_clearness``: a thing has an edge, landscape has none
_SURE = 2.0  # logit


def load_sam2(on_bytes: OnBytes | None = None) -> Sam2 | None:
    """Return the network, which is downloaded once; None where it is not wanted or can not be had."""
    settings = Settings()
    if settings.features == "none" or settings.clicks != "sam2":
        return None
    try:
        return _load(fetch_weights(CLICK_WEIGHTS, on_bytes=on_bytes).path, own_device(settings))
    except WeightsError as error:
        _logger.warning("clicks mark less exactly what they mean: %s", error)
        return None


@lru_cache(1)
def _load(weights: Path, device: str) -> Sam2:
    state = load_state_dict(weights)
    return Sam2({name: value.to(device, torch.half) for name, value in state.items()})


@dataclass(frozen=True, eq=False)
class Sought:
    """A thing as a person gave it, and as it was last seen. is_thin: a few cells of the network's masks across."""

    given: Sequence[Memory]
    recent: Sequence[Memory]
    is_thin: bool


@dataclass(frozen=True, eq=False)
class View:
    """size: rows and columns of the frame."""

    network: Sam2
    window: Window
    features: Features
    size: tuple[int, int]

    @classmethod
    def of(cls, network: Sam2, picture: Picture, window: Window) -> View:
        """Look at a window. All else takes a tenth of this time."""
        features = network.encode(torch.from_numpy(window.cut(picture, size=_SIZE)).to(network.device))
        return cls(network, window, features, (picture.shape[0], picture.shape[1]))

    def things_at(self, point: Pixel) -> list[Mask]:
        """Return the things that a click by itself may mean, the likeliest first."""
        return [mask for mask, _ in self.candidates(point)]

    def candidates(self, point: Pixel) -> list[tuple[Mask, float]]:
        """Return the stable masks that contain a point prompt with their predicted IoU, best first."""
        found = self.network.outline(self.features, [Point(*self.window.shares(point), "inside")])
        ranked = sorted(zip(found.logits[1:], found.quality[1:].tolist(), strict=True), key=lambda each: -each[1])
        masks = ((self._mask(logits), quality) for logits, quality in ranked if _clearness(logits) > _CLEAR)
        return [(mask, quality) for mask, quality in masks if mask[point[::-1]]]

    def outlined(self, rough: Mask, clicks: Mapping[Pixel, bool], *, trust: float, may_grow: bool) -> Mask:
        """Return what a rough mask means. clicks: whether each is of the thing. trust: logit of the rough mask."""
        points = [Point(*self.window.shares(at), "inside" if is_in else "outside") for at, is_in in clicks.items()]
        if not may_grow:
            left, top, width, height = cv2.boundingRect(rough.view("uint8"))
            first, last = self.window.shares((left, top)), self.window.shares((left + width, top + height))
            points = [Point(*first, "top left"), Point(*last, "bottom right"), *points]
        return self._mask(self.network.outline(self.features, points, self._logits(rough, trust)).logits[0])

    def remember(self, mask: Mask) -> Memory:
        """Keep a thing, to find it in other frames."""
        return self.network.remember(self.features, self._soft(mask, _SIZE))

    def find(self, sought: Sought, before: Mask, trust: float) -> Mask | None:
        """Return the mask of a thing that was remembered; None where it is not seen. trust: logit of ``before``."""
        found = self.network.find(self.features, sought.given, sought.recent)
        logits = found.logits[1 + found.quality[1:].argmax()]
        mask = self._mask(logits + self._logits(before, trust))
        if sought.is_thin and _clearness(logits) < _SHARP:  # else it grows into its surroundings, frame by frame
            mask &= (before | self._mask(logits - _SURE)) & (_clearness(logits) > _CLEAR)
        return mask if found.presence > 0 and mask.any() else None

    def _mask(self, logits: Float[Tensor, "h w"]) -> Mask:
        return self.window.marked(logits.cpu().numpy(), self.size)

    def _logits(self, mask: Mask, trust: float) -> Float[Tensor, "h w"]:
        return trust * (2 * self._soft(mask, _MASK_SIZE) - 1)

    def _soft(self, mask: Mask, size: tuple[int, int]) -> Float[Tensor, "h w"]:
        return torch.from_numpy(self.window.soft(mask, size)).to(self.network.device)


def _clearness(logits: Float[Tensor, "h w"]) -> float:
    """Return the share of the pixels with a logit above -1 that have one above 1."""
    return float((logits > 1).sum() / (logits > -1).sum().clamp(min=1))
