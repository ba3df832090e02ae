"""From a click to the pixels that it means, where SAM 2 is not at hand: by networks that never saw a label."""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import cached_property

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.errors import WeightsError
from model.methods import Things
from tasks.review.nearby._click_network import inputs_of, load_network
from tasks.review.pixels import SPOT, Ids, Mask, Window, around, part_at, sized, spot
from tasks.settings import Settings
from tasks.tracking import load_things_model
from tasks.visualisation.pictures import Picture

logger = logging.getLogger(__name__)

_SURE, _AS_SURE = 0.5, 0.7
"""A pixel changes where the network is so sure, or this much as sure as at the click: something has to happen there."""

_OTHER_SIZE = (0.5, 1.3)  # times the area of a window; beyond that, one that fits what was found is worth another look
_LIKE = 6  # levels of 255, by which neighbours in a plain area differ at most
_PART, _LEAK = 0.9, 5
"""A region is part of a plain area when this share of it is; one that is so many times larger has no edge around it."""

_CELLS = 252
"""Patches of a window. With 576 a click gains 0.2 J more in its frame, and the answer takes three times as long."""


class ClickReader:
    """Tells which pixels a click means. Without the features it works as well as it can."""

    @cached_property
    def _things(self) -> Things | None:
        return _load_things()

    def region(self, picture: Picture, ids: Ids, point: tuple[int, int], target: int) -> Mask:
        """Return the pixels that a click at ``point``, its column and row, gives to object ``target``; 0: to none.

        They belong to the object, or the background, that was clicked on. picture: the frame, at any size.
        """
        picture = np.require(sized(picture, ids.shape), requirements=["C", "W"])  # OpenCV refuses what may only be read
        column, row = point
        here = int(ids[row, column])
        if here == target:
            return np.zeros(ids.shape, bool)
        if here and not target and (island := _island(ids == here, point)) is not None:
            return island
        window = _first_window(ids, point)
        found = self._look(picture, ids == here, point, window, adds=here == 0)
        closer = around(found)
        least, most = (share * window.area for share in _OTHER_SIZE)
        if not least < closer.area < most:
            found = self._look(picture, ids == here, point, closer, adds=here == 0)
        return _up_to_edges(picture, found, ids == here, point)

    def _look(self, picture: Picture, may_change: Mask, point: tuple[int, int], window: Window, *, adds: bool) -> Mask:
        things, part = self._things, torch.from_numpy(window.cut(picture)).permute(2, 0, 1).float()
        features = could_move = None
        if things is not None:
            features, could_move = described(things, picture, window)
        free = torch.from_numpy(window.cut(may_change.astype(np.float32)) > 0.5)
        place = window.place(point)
        with torch.no_grad():
            logits, _ = load_network()(inputs_of(part, free, place, features, could_move, adds=adds)[None])
        return _connected(window.put_back(logits[0, 0].sigmoid().numpy(), may_change.shape), may_change, point)


def described(
    things: Things, picture: UInt8[np.ndarray, "H W 3"], window: Window
) -> tuple[Float[Tensor, "c r k"], Float[Tensor, "r k"]]:
    """Return the features of a window, and what could move there."""
    seen = things.segment(torch.from_numpy(window.part(picture)).permute(2, 0, 1)[None])
    assert seen.features is not None, "this method returns them"
    return seen.features[0], seen.probabilities[0, 1]


def _load_things() -> Things | None:
    if Settings().features != "auto":
        return None
    try:
        things = load_things_model()
        things.config = replace(things.config, segment_cells=_CELLS)
        return things
    except WeightsError as error:
        logger.warning("clicks mark less exactly what they mean: %s", error)
        return None


def _island(mask: Mask, point: tuple[int, int]) -> Mask | None:
    """Return the part of an object that was clicked on, unless it is the largest one, which may be wrong in part."""
    _, regions, sizes, _ = cv2.connectedComponentsWithStats(mask.view(np.uint8), connectivity=4)
    part = regions[point[1], point[0]]
    return None if part == 1 + sizes[1:, cv2.CC_STAT_AREA].argmax() else regions == part


def _first_window(ids: Ids, point: tuple[int, int]) -> Window:
    """Return the surroundings of an object near the click, the smallest ones; the whole frame where there is none."""
    column, row = point
    if ids[row, column]:
        return around(ids == ids[row, column])
    near = [around(ids == number) for number in np.unique(ids[ids > 0])]
    near = [window for window in near if window.holds(point)]
    return min(near, key=lambda window: window.area, default=Window(slice(0, ids.shape[0]), slice(0, ids.shape[1])))


def _up_to_edges(picture: Picture, found: Mask, may_change: Mask, point: tuple[int, int]) -> Mask:
    """Return all of a plain area that a region is part of, unless it leaks: a drawn thing has one colour."""
    area = np.pad((~may_change).astype(np.uint8), 1)
    how = 4 | cv2.FLOODFILL_MASK_ONLY | (2 << 8)
    cv2.floodFill(np.array(picture), area, point, 0, (_LIKE,) * 3, (_LIKE,) * 3, how)
    plain = area[1:-1, 1:-1] == 2
    is_part = (found & plain).sum() > _PART * found.sum()
    return plain if is_part and found.sum() < plain.sum() < _LEAK * found.sum() else found


def _connected(sure: Float[np.ndarray, "H W"], may_change: Mask, point: tuple[int, int]) -> Mask:
    """Return what is connected to the click of the pixels that are sure enough; a spot at least."""
    column, row = point
    enough = min(_SURE, _AS_SURE * float(sure[max(0, row - SPOT) : row + SPOT + 1, column].max()))
    return part_at(((sure > enough) | spot(point, may_change.shape)) & may_change, point)
