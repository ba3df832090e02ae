"""What the streams of all models share: the networks analyse some frames, and the objects move on in the others."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, replace

import numpy as np
from jaxtyping import Float

from model.masks.regions import Region
from model.masks.shapes import Image
from model.video.pacing import Pacer, Pacing
from model.video.propagation import Analysed, extrapolated


@dataclass(frozen=True, kw_only=True, eq=False)
class StreamFrame:
    """The objects in one frame, at the working resolution of h x w pixels."""

    probability: Float[np.ndarray, "h w"]
    """Of the foreground. It also exceeds 0.5 on specks that are no object."""
    objects: dict[int, Region]
    """The visible objects by id. Ids count from 1 without limit, and are never reused."""
    confidence: dict[int, float]
    """The mean probability of each of these objects in the last analysed frame."""
    alive: frozenset[int]
    """The ids that may appear in later frames: the visible objects, and those that are briefly hidden."""
    is_camera_moving: bool
    """Whether the camera has left its position within the last second."""
    is_unreliable: bool = False
    """Whether the plate cannot follow it, mostly because of parallax. Near scenery then gets masks."""


class PacedStream(ABC):
    """The state of one camera. Pass its frames to ``update`` in order; each returns at once."""

    def __init__(self, pacing: Pacing, frame_rate: float) -> None:
        self._pacer = Pacer(pacing)
        self._frame_seconds = 1 / frame_rate
        self._analysed: Analysed | None = None

    def update(self, image: Image, seconds: float | None = None) -> StreamFrame:
        """Return the objects in the next RGB frame.

        Args:
            image: of any size. If the working size changes, the plate starts again and all tracks end.
            seconds: the time since the last frame, above 0, if frames were dropped; by default one frame period.
        """
        small = self._resize(image)
        is_due = self._pacer.is_due(small, seconds or self._frame_seconds)
        seconds = self._pacer.seconds
        if is_due or self._analysed is None:
            found = self._last = self._analyse(small, seconds)
            self._analysed = Analysed.after(self._analysed, seconds, small, found.probability, found.objects)
            return found
        probability, objects = extrapolated(self._analysed, small, seconds)
        confidence = {number: self._last.confidence[number] for number in objects}
        return replace(self._last, probability=probability, objects=objects, confidence=confidence)

    @abstractmethod
    def _resize(self, image: Image) -> Image:
        """Return a copy of a frame at the working size."""

    @abstractmethod
    def _analyse(self, small: Image, seconds: float) -> StreamFrame:
        """Run the networks on a frame that comes ``seconds`` after the last analysed one, and inform the pacer."""
