"""Collects the pictures of a clip's page while its frames pass: a card for each object, and a few sampled frames."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from torch import Tensor

from model.masks.ids import Extent
from model.masks.shapes import Image
from tasks.footage.frames import Frame
from tasks.segmentation.objects import FoundObject
from tasks.visualisation.pages import jpeg_data_uri
from tasks.visualisation.pictures import object_colour, resized, segments_picture

_MIN_ROWS = 6  # the page of a long clip shows between this and twice as many frames
_ROW_HEIGHT = 200
_MAX_CARDS = 24  # bounds the memory and the size of the page
_CARD_HEIGHT = 120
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

    def offer(self, seconds: float, extents: Mapping[int, Extent], overlay: Callable[[], Image]) -> None:
        """Update with the objects of one frame."""
        for number, extent in extents.items():
            begin, _ = self._times.get(number, (seconds, seconds))
            self._times[number] = (begin, seconds)
            replaced = number
            if number not in self._pictures and len(self._pictures) == _MAX_CARDS:
                replaced = min(self._pictures, key=lambda other: self._pictures[other][0])
            if extent.area > _MIN_GROWTH * self._pictures.get(replaced, (0,))[0]:
                self._pictures.pop(replaced, None)
                self._pictures[number] = (extent.area, _cut_out(overlay(), extent))

    def cards(self, objects: Sequence[FoundObject]) -> tuple[ObjectCard, ...]:
        """Return a card for each object that has a thumbnail."""
        return tuple(
            ObjectCard(
                found=each,
                colour=object_colour(each.id),
                begin=self._times[each.id][0],
                end=self._times[each.id][1],
                picture=jpeg_data_uri(self._pictures[each.id][1], height=_CARD_HEIGHT),
            )
            for each in objects
            if each.id in self._pictures
        )


def _cut_out(picture: Image, extent: Extent) -> Image:
    margin = round(_MARGIN * max(extent.right - extent.left, extent.bottom - extent.top))
    return resized(picture[extent.box(margin)], height=_CARD_HEIGHT)


@dataclass(frozen=True, kw_only=True)
class PageRow:
    """The images of one frame on the clip's page, as data URIs by column title."""

    frame: int
    seconds: float
    tiles: dict[str, str]


class PageRows:
    """Samples frames for the page evenly from a clip of unknown length."""

    def __init__(self) -> None:
        self._rows: dict[int, Callable[[], PageRow]] = {}
        self._stride = 1

    def offer(self, frame: Frame, seconds: float, segments: Callable[[], Tensor], overlay: Callable[[], Image]) -> None:
        """Keep the frame if its index is a multiple of the stride, which doubles when there are too many rows."""
        if frame.index % self._stride:
            return
        image, drawn = (resized(each, height=_ROW_HEIGHT) for each in (frame.image, overlay()))
        self._rows[frame.index] = partial(_draw_row, frame.index, seconds, image, segments().numpy(), drawn)
        if len(self._rows) >= 2 * _MIN_ROWS:
            self._stride *= 2
            self._rows = {index: row for index, row in self._rows.items() if index % self._stride == 0}

    def rows(self) -> tuple[PageRow, ...]:
        """Draw the rows in the order of their frames. That waits until now, because most offered rows do not stay."""
        return tuple(draw() for draw in self._rows.values())


def _draw_row(index: int, seconds: float, frame: Image, probabilities: np.ndarray, overlay: Image) -> PageRow:
    tiles = {"frame": frame, "segments": segments_picture(probabilities, frame=frame), "foreground": overlay}
    uris = {name: jpeg_data_uri(tile, height=_ROW_HEIGHT) for name, tile in tiles.items()}
    return PageRow(frame=index, seconds=seconds, tiles=uris)
