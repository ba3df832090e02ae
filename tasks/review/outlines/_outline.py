"""From a click to the whole outline of an object, in the frame that somebody clicked on.

A person points at one error, but a mask has many thin ones beside it. So the object is outlined anew, from its mask and
all clicks in this frame.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping

import numpy as np

from model.sam2 import Sam2
from tasks.review.outlines._view import View
from tasks.review.pixels import Mask, Pixel, Window, area, close_around, depth, iou, part_at, parts, spot, touched
from tasks.visualisation.pictures import Picture

_VIEWS = 4  # that are kept, 3 MB each
_SCENE = 0.25  # share of the frame's border: what has more of it is the sky or the ground
_MIDDLE, _WHOLE = 0.6, 0.7  # of a part's greatest depth, from which a click is in its middle; IoU with what is there
_UNASKED = 0.25  # of an object: so much does not change in one piece where nobody clicked
_AIMED = 0.4  # of a change's greatest depth: whoever clicks nearer to its edge has meant something smaller
_ROUGH, _EXACT = 1.5, 6.0  # logits of a mask: the surer it is, the more the network repeats it, errors included
_SHARED, _CONTACT, _PLAUSIBLE, _CONFIDENT = 0.2, 0.02, 0.5, 0.94
_PINS, _PIN_STEPS = 4, 400  # points that hold an object; places along the longer side of the frame to choose from


class _NotYetError(Exception):
    """One more view is needed."""


class Outliner:
    """Reads clicks into one frame. It keeps what it has looked at, so a click is quick once one near it was tried."""

    def __init__(self, network: Sam2, picture: Picture) -> None:
        self._network, self._picture = network, picture
        self._size = (picture.shape[0], picture.shape[1])
        self._views: deque[View] = deque(maxlen=_VIEWS)
        self._views_left = math.inf

    def rehearse(self, click: Callable[[Outliner], object]) -> bool:
        """Take one of the views that a click needs, since the pointer may move on; return whether all are there."""
        self._views_left = 1
        try:
            click(self)
        except _NotYetError:
            return False
        finally:
            self._views_left = math.inf
        return True

    def things_at(self, point: Pixel) -> list[Mask]:
        """Return the things that a click by itself may mean, the largest first; none for the scene."""
        for around in (np.ones(self._size, bool), spot(point, self._size)):  # what is small is seen from near only
            view = self._view(around)
            found = [mask for mask in view.things_at(point) if not _is_scene(mask) and not view.window.cuts(mask)]
            if found:
                largest, *others = sorted(found, key=area, reverse=True)
                held = dict.fromkeys([*pins(largest, point), point], True)  # one point alone leaves holes
                return [view.outlined(largest, held, trust=_ROUGH, may_grow=True) | spot(point, self._size), *others]
        return []

    def is_separate(self, mask: Mask, point: Pixel, *, at_edge: bool) -> bool:
        """Return whether a click outside a mask points at another object rather than at a missing part of it."""
        view = self._view(mask | spot(point, self._size))
        candidates = view.candidates(point)
        if not candidates or any(area(each & mask) > _SHARED * area(each) for each, _ in candidates):
            return False
        largest, quality = max(candidates, key=lambda each: area(each[0]))
        if at_edge or touched(largest, mask.view(np.uint8), _CONTACT):
            return quality > _CONFIDENT and not view.window.cuts(largest)
        return candidates[0][1] > _PLAUSIBLE

    def whole_part(self, mask: Mask, point: Pixel) -> Mask | None:
        """Return a connected part of an object where a click into it means all of that part."""
        part = part_at(mask, point)
        inside = depth(part)
        if inside[point[::-1]] < _MIDDLE * inside.max():
            return None
        if 2 * area(part) < area(mask):
            return part
        return (
            part if any(iou(thing & mask, part) > _WHOLE for thing in self._view(mask).things_at(point)[:1]) else None
        )

    def outline(self, mask: Mask, point: Pixel, clicks: Mapping[Pixel, bool], *, is_rough: bool) -> Mask:
        """Return an object's mask after a click at ``point``. clicks: whether this and earlier ones are of it.

        is_rough: it was not outlined before. Otherwise most of it is right, and it is changed with more care.
        """
        here, adds = spot(point, self._size), clicks[point]
        view = self._view(mask | here)
        asked = {**dict.fromkeys(pins(mask, point), True), **clicks}
        trust = _ROUGH if is_rough or adds else _EXACT
        found = view.outlined(mask, asked, trust=trust, may_grow=adds)
        if is_rough:
            most = _UNASKED * area(mask)
            found |= parts(mask & ~found, here, lambda size, clicked: (size > most) & (clicked == 0))
        else:
            found = found | mask if adds else found
            change = parts(found ^ mask, here, lambda size, clicked: clicked > 0)
            inside = depth(change)
            if inside[here].max() < _AIMED * inside.max():
                found ^= change
        for each, is_in in clicks.items():
            if found[each[::-1]] != is_in:
                found[spot(each, self._size)] = is_in
        return found

    def _view(self, mask: Mask) -> View:
        wanted = close_around(mask)
        view = next((view for view in self._views if _serves(view.window, wanted, mask)), None)
        if view is None:
            if not self._views_left:
                raise _NotYetError
            self._views_left -= 1
            self._views.append(view := View.of(self._network, self._picture, wanted))
        return view


def pins(mask: Mask, point: Pixel) -> list[Pixel]:
    """Return pixels deep in a mask, far from a click and from each other: they say what is to stay."""
    step = math.ceil(max(mask.shape) / _PIN_STEPS)
    small = np.ascontiguousarray(mask[::step, ::step])
    inside = depth(parts(small, small, lambda size, _: size > _UNASKED * size.max()))
    is_deep = inside > inside.max() / 3
    places, worth = np.argwhere(is_deep)[:, ::-1] * step, np.sqrt(inside[is_deep])
    chosen, far = [point], np.full(len(places), np.inf)
    for _ in range(min(_PINS, len(places))):
        far = np.minimum(far, np.hypot(*(places - chosen[-1]).T))
        column, row = places[(worth * far).argmax()].tolist()
        chosen.append((column, row))
    return chosen[1:]


def _serves(window: Window, wanted: Window, mask: Mask) -> bool:
    return window.area < 2 * wanted.area and area(window.part(mask)) == area(mask)


def _is_scene(mask: Mask) -> bool:
    return bool(np.concatenate([mask[0], mask[-1], mask[:, 0], mask[:, -1]]).mean() > _SCENE)
