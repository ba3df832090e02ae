"""The per-object cards of a clip's page: thumbnail, time range, size and confidence."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from model.masks.ids import Extent
from model.masks.shapes import Image
from tasks.segmentation.objects import FoundObject
from tasks.visualisation.pages import jpeg_data_uri
from tasks.visualisation.pictures import object_colour, resized

_MAX_CARDS = 24  # bounds the memory and the size of the page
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
    """Tracks when each object is visible, and keeps thumbnails of the largest objects from where they are largest."""

    def __init__(self) -> None:
        self._times: dict[int, tuple[float, float]] = {}
        self._pictures: dict[int, tuple[int, Image]] = {}

    def offer(self, seconds: float, extents: Mapping[int, Extent], picture: Image) -> None:
        """Update with the objects of one frame. ``picture`` is the overlay."""
        for number, extent in extents.items():
            begin, _ = self._times.get(number, (seconds, seconds))
            self._times[number] = (begin, seconds)
            replaced = number
            if number not in self._pictures and len(self._pictures) == _MAX_CARDS:
                replaced = min(self._pictures, key=lambda other: self._pictures[other][0])
            if extent.area > _MIN_GROWTH * self._pictures.get(replaced, (0, picture))[0]:
                self._pictures.pop(replaced, None)
                self._pictures[number] = (extent.area, _cut_out(picture, extent))

    def cards(self, objects: Sequence[FoundObject]) -> tuple[ObjectCard, ...]:
        """Return a card for each object that has a thumbnail."""
        return tuple(
            ObjectCard(
                found=each,
                colour=object_colour(each.id),
                begin=self._times[each.id][0],
                end=self._times[each.id][1],
                picture=jpeg_data_uri(self._pictures[each.id][1], height=_HEIGHT),
            )
            for each in objects
            if each.id in self._pictures
        )


def _cut_out(picture: Image, extent: Extent) -> Image:
    margin = round(_MARGIN * max(extent.right - extent.left, extent.bottom - extent.top))
    return resized(picture[extent.box(margin)], height=_HEIGHT)
