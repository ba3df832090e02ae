"""SAM 2 on the ROIs of frames: their embeddings, prompts and tracks, in the pixel coordinates of the full frame."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.roi import Roi, padded_roi
from model.masks.shapes import Ids, Image, Mask, Pixel, area
from model.sam2.image import Features, Outlines, Point
from model.sam2.network import Memory, Sam2

_INPUT_SIZE = (448, 448)  # a multiple of the encoder's attention windows; smaller inputs are faster but less accurate
_MASK_SIZE = (_INPUT_SIZE[0] // 4, _INPUT_SIZE[1] // 4)

# objects have a stable boundary; patches of background do not
_MIN_STABILITY = 0.5
_HIGH_STABILITY = 0.8

_CONFIDENT_LOGIT = 2.0


@dataclass(kw_only=True, eq=False)
class PromptedTrack:
    """An object on its way through the keyframes, in one direction of time.

    Attributes:
        number: Its id, if it is one of several.
        prompted: Memory of the frame in which it was discovered or clicked.
        recent: Memory of the last keyframe in which it was found.
        mask: Its mask there.
        is_cut_off: Whether that mask probably continues beyond the ROI.
        misses: Keyframes since then.
        is_thin: Whether the object is only a few pixels wide at SAM 2's mask resolution.
    """

    number: int = 0
    prompted: Memory
    recent: Sequence[Memory] = ()
    mask: Mask
    is_cut_off: bool = False
    misses: int = 0
    is_thin: bool = False


@dataclass(frozen=True, eq=False)
class Candidate:
    """One mask that SAM 2 proposes.

    Attributes:
        mask: In the full frame.
        logits: In ``roi``.
        quality: Predicted IoU.
        pointer: The object pointer, for the memory.
    """

    mask: Mask
    logits: Float[Tensor, "h w"]
    roi: Roi
    quality: float
    pointer: Float[Tensor, 256]

    @property
    def stability(self) -> float:
        """SAM's stability score: the IoU of the masks thresholded at logits +1 and -1."""
        return float((self.logits > 1).sum() / (self.logits > -1).sum().clamp(min=1))


@dataclass(frozen=True, eq=False)
class Embedding:
    """The encoded ROI of a frame. ``size`` is the height and width of the full frame."""

    network: Sam2
    roi: Roi
    features: Features
    size: tuple[int, int]

    @classmethod
    def of(cls, network: Sam2, image: Image, roi: Roi) -> Embedding:
        """Run the image encoder, which takes ten times as long as any other method here."""
        features = network.encode(torch.from_numpy(roi.resized(image, _INPUT_SIZE)).to(network.device))
        return cls(network, roi, features, (image.shape[0], image.shape[1]))

    def candidates(self, point: Pixel) -> list[Candidate]:
        """Return the stable masks for a single positive point, best first."""
        output = self.network.outline(self.features, [Point(*self.roi.normalise(point), "inside")])
        found = sorted((self._candidate(output, index) for index in (1, 2, 3)), key=lambda each: -each.quality)
        return [each for each in found if each.stability > _MIN_STABILITY and each.mask[point[::-1]]]

    def refine(self, mask: Mask, clicks: Mapping[Pixel, bool], *, mask_logit: float, may_grow: bool) -> Candidate:
        """Prompt SAM 2 with a mask and points, and return its single-mask output, even if that is unstable.

        Args:
            mask: The mask prompt.
            clicks: The point prompts, True for positive ones.
            mask_logit: The logit magnitude of the mask prompt.
            may_grow: If False, the mask's bounding box is added as a box prompt.
        """
        points = [Point(*self.roi.normalise(at), "inside" if label else "outside") for at, label in clicks.items()]
        if not may_grow:
            left, top, width, height = cv2.boundingRect(mask.view("uint8"))
            first = self.roi.normalise((left, top))
            last = self.roi.normalise((left + width, top + height))
            points = [Point(*first, "top left"), Point(*last, "bottom right"), *points]
        return self._candidate(self.network.outline(self.features, points, self._logits(mask, mask_logit)), 0)

    def encode_memory(self, mask: Mask) -> Memory:
        """Run the memory encoder on an object's mask, to track it into other frames."""
        return self.network.remember(self.features, self._soft_mask(mask, _INPUT_SIZE))

    def encode_candidate(self, found: Candidate, hidden: Mask) -> Memory:
        """Run the memory encoder on a tracked mask's probabilities, without the pixels that other objects hide."""
        soft = F.interpolate(found.logits[None, None], _INPUT_SIZE, mode="bilinear")[0, 0].sigmoid()
        return self.network.remember(self.features, soft * (1 - self._soft_mask(hidden, _INPUT_SIZE)), found.pointer)

    def find(self, track: PromptedTrack) -> Candidate | None:
        """Search for a tracked object by its memories; return None if it is absent."""
        output = self.network.find(self.features, [track.prompted], track.recent)
        return self._candidate(output, 1 + int(output.quality[1:].argmax())) if output.presence > 0 else None

    def find_mask(self, track: PromptedTrack, prior: Mask, prior_logit: float) -> Mask | None:
        """Return the mask of a tracked object, biased by ``prior_logit`` towards ``prior``; None if it is absent."""
        if (found := self.find(track)) is None:
            return None
        mask = self._mask(found.logits + self._logits(prior, prior_logit))
        if track.is_thin and found.stability < _HIGH_STABILITY:  # else it bleeds into the background over time
            mask &= (prior | self._mask(found.logits - _CONFIDENT_LOGIT)) & (found.stability > _MIN_STABILITY)
        return mask if mask.any() else None

    def _candidate(self, output: Outlines, index: int) -> Candidate:
        logits = output.logits[index]
        return Candidate(self._mask(logits), logits, self.roi, float(output.quality[index]), output.pointers[index])

    def _mask(self, logits: Float[Tensor, "h w"]) -> Mask:
        return self.roi.paste_mask(logits.cpu().numpy(), self.size)

    def _logits(self, mask: Mask, magnitude: float) -> Float[Tensor, "h w"]:
        return magnitude * (2 * self._soft_mask(mask, _MASK_SIZE) - 1)

    def _soft_mask(self, mask: Mask, size: tuple[int, int]) -> Float[Tensor, "h w"]:
        return torch.from_numpy(self.roi.soft_mask(mask, size)).to(self.network.device)


_MAX_MISSES = 5  # consecutive keyframes without the object, after which its track ends
_MIN_WIDENING = 1.1  # factor on the area of a ROI that is worth a second embedding
_MIN_IN_ROI = 0.8  # fraction of the last masks that a keyframe's ROI must contain, or it is widened


@dataclass(kw_only=True, eq=False)
class KeyframeTracker:
    """Tracks several objects through the keyframes of a few seconds of video. They share one embedding per keyframe.

    Attributes:
        image: Returns a frame.
        roi: Returns the ROI in which a frame's objects are expected.
        ids: The result, by frame. Of overlapping masks, the earlier track or else the higher predicted IoU wins.
        num_searches: How often memory attention has run, which takes a third of the image encoder's time.
    """

    network: Sam2
    image: Callable[[int], Image]
    roi: Callable[[int], Roi]
    ids: dict[int, Ids] = field(default_factory=dict)
    num_searches: int = 0
    _embeddings: dict[int, Embedding] = field(default_factory=dict)

    def embedding(self, frame: int, tracks: Sequence[PromptedTrack] = ()) -> Embedding:
        """Return a frame's embedding. It is cached, unless its ROI has to be widened for the masks of ``tracks``."""
        known = self._embeddings.get(frame)
        roi = narrow = known.roi if known else self.roi(frame)
        for track in tracks:
            if track.is_cut_off or area(narrow.crop(track.mask)) < _MIN_IN_ROI * area(track.mask):
                roi = roi.hull(padded_roi(track.mask))
        if known is None or roi.area > _MIN_WIDENING * narrow.area:
            self._embeddings[frame] = Embedding.of(self.network, self.image(frame), roi)
        if known is None:
            self.ids[frame] = np.zeros(self._embeddings[frame].size, np.uint16)
        return self._embeddings[frame]

    def start(self, frame: int, found: Candidate, number: int) -> PromptedTrack:
        """Enter an object in the frame in which it was discovered, and return its track."""
        embedding = self.embedding(frame)
        self._claim(frame, found.mask, number)
        memory = embedding.encode_memory(found.mask)
        is_cut_off = found.roi.truncates(found.mask)
        return PromptedTrack(number=number, prompted=memory, mask=found.mask, is_cut_off=is_cut_off)

    def follow(self, tracks: Sequence[PromptedTrack], frames: Sequence[int]) -> list[PromptedTrack]:
        """Advance tracks through keyframes in the given order, and return those that have not ended."""
        alive = list(tracks)
        for frame in frames:
            if not alive:
                break
            embedding = self.embedding(frame, alive)
            found = [(track, embedding.find(track)) for track in alive]
            self.num_searches += len(alive)
            for track, each in sorted(found, key=lambda pair: -pair[1].quality if pair[1] else 0):
                track.misses += 1
                if each is not None and (mask := self._claim(frame, each.mask, track.number)).any():
                    track.recent = [embedding.encode_candidate(each, each.mask & ~mask)]
                    track.mask = mask
                    track.is_cut_off = embedding.roi.truncates(mask)
                    track.misses = 0
            alive = [track for track in alive if track.misses < _MAX_MISSES]
        return alive

    def erase(self, number: int) -> None:
        """Remove an object from all keyframes."""
        for ids in self.ids.values():
            ids[ids == number] = 0

    def _claim(self, frame: int, mask: Mask, number: int) -> Mask:
        """Give an object the pixels of ``mask`` that are still free, and return them."""
        free = mask & (self.ids[frame] == 0)
        self.ids[frame][free] = number
        return free
