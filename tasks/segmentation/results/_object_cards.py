"""The per-object cards of a clip's page: thumbnail, time range, size and confidence."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.segmentation.objects import FoundObject
from tasks.visualisation.pages import jpeg_data_uri
from tasks.visualisation.pictures import Picture, object_colour, resized

_HEIGHT = 120
_MARGIN = 0.15  # around the object, as a fraction of its longer side
_MIN_GROWTH = 1.2  # the thumbnail is replaced only when the object's area has grown by this factor


@dataclass(frozen=True, kw_only=True)
class ObjectCard:
    """One object on the page. ``colour`` is its overlay colour; ``begin`` and ``end`` are in seconds."""

    found: FoundObject
    colour: tuple[int, int, int]
    begin: float
    end: float
    picture: str


class ObjectCards:
    """Tracks when each object is visible, and keeps a thumbnail from a frame in which it is largest."""

    def __init__(self) -> None:
        self._times: dict[int, tuple[float, float]] = {}
        self._pictures: dict[int, tuple[float, Picture]] = {}

    def offer(self, seconds: float, ids: NDArray[np.uint8], areas: NDArray[np.float64], picture: Picture) -> None:
        """Update with one frame. ``areas`` are fractions of the frame, indexed by id; ``picture`` is the overlay."""
        for number in (np.flatnonzero(areas[1:]) + 1).tolist():
            begin, _ = self._times.get(number, (seconds, seconds))
            self._times[number] = (begin, seconds)
            if areas[number] > _MIN_GROWTH * self._pictures.get(number, (0.0, picture))[0]:
                self._pictures[number] = (areas[number], _cut_out(picture, ids == number))

    def cards(self, objects: Sequence[FoundObject]) -> tuple[ObjectCard, ...]:
        """Return one card per object."""
        return tuple(
            ObjectCard(
                found=each,
                colour=object_colour(each.id),
                begin=self._times[each.id][0],
                end=self._times[each.id][1],
                picture=jpeg_data_uri(self._pictures[each.id][1], height=_HEIGHT),
            )
            for each in objects
        )


def _cut_out(picture: Picture, mask: NDArray[np.bool_]) -> Picture:
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    margin = round(_MARGIN * max(width, height))
    rows = slice(max(0, top - margin), top + height + margin)
    columns = slice(max(0, left - margin), left + width + margin)
    return resized(picture[rows, columns], height=_HEIGHT)
