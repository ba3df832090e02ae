"""What a click means: which object it concerns, and which pixels."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np

from tasks.review.corrections import Click, Correction, Outline, clicks_on, new_id
from tasks.review.outlines._outline import Outliner
from tasks.review.pixels import Ids, Mask, Pixel, area, nearest_object, part_at, spot, touched

_AT_EDGE, _IN_REACH = 0.1, 0.6  # distances of a click from an object, as in ``nearest_object``
_MOST = 0.8  # of an object
_LIMB = 0.3  # of an object's size: a smaller thing in its reach is part of it


@dataclass(frozen=True, kw_only=True, eq=False)
class Pointing:
    """A click into a frame that has ``ids`` after ``corrections``.

    target: the object that it belongs to; 0 stands for a new one. None decides: what has a mask loses it, what has none
    becomes part of the object that it touches, and else a new one. interrupted: tells which object lay in a region a
    moment ago, and is missing now. is_outlined: tells of an object whether earlier clicks have outlined it here.
    """

    frame: int
    point: Pixel
    target: int | None
    ids: Ids
    corrections: Sequence[Correction]
    new_object: Callable[[], int]
    interrupted: Callable[[Mask], int | None]
    is_outlined: Callable[[int], bool]

    @property
    def here(self) -> int:
        """The object that was clicked on."""
        return int(self.ids[self.point[::-1]])

    @property
    def is_too_much(self) -> bool:
        """Whether the click takes something away."""
        return self.here > 0 and self.target in (None, self.here)

    def as_region(self, region_of: Callable[[int], Mask]) -> tuple[Click | Outline, Mask]:
        """Change the pixels around the click alone. region_of: returns those that go to an object, or to 0."""
        region = region_of(0 if self.is_too_much else self.target or self.new_object())
        return self._click(0 if self.is_too_much else self._owner(region)), region

    def as_outline(self, outliner: Outliner) -> tuple[Click | Outline, Mask]:
        """Outline the object anew. What is too much as a whole just goes, and where no thing is, a spot is marked."""
        ids, (x, y), adds = self.ids, self.point, not self.is_too_much
        number, mask = self._grown(outliner) if adds else (self.here, ids == self.here)
        earlier, is_rough = clicks_on(number, self.corrections), not self.is_outlined(number)
        if not adds and (part := outliner.whole_part(mask, self.point)) is not None:
            mask = mask & ~part
            if area(mask) < 2 * area(part):  # a thing of its own, which no outline of the rest takes away
                return self._click(0), part
        if mask.any() and (ids == number).any():
            clicks = {at: is_in for at, is_in in earlier.get(self.frame, {}).items() if mask[at[::-1]] == is_in}
            mask = outliner.outline(mask, self.point, {**clicks, self.point: adds}, is_rough=is_rough)
        mask = mask & ((ids == 0) | (ids == number) | (ids == self.here))
        if not mask.any():
            return (self._click(number), spot(self.point, ids.shape)) if adds else (self._click(0), ids == number)
        return Outline(id=new_id(), frame=self.frame, x=x, y=y, object=number, adds=adds, merges=adds), mask

    def _grown(self, outliner: Outliner) -> tuple[int, Mask]:
        """Return the object that something is missing of, and roughly its mask."""
        near, distance = nearest_object(self.ids, self.point)
        own, may_be_near = self.ids == near, not self.here and self.target in (None, near)

        @cache
        def may_join(number: int) -> bool:
            at_edge = distance < _AT_EDGE
            return self.target is not None or not outliner.is_separate(self.ids == number, self.point, at_edge=at_edge)

        if may_be_near and distance < _AT_EDGE and may_join(near):
            return near, own
        things = outliner.things_at(self.point)
        free = [each & (self.ids == self.here) for each in things]
        if self.here:  # it is taken from another object, of which something is to stay
            free = [each for each in free if area(each) < _MOST * area(self.ids == self.here)] or free
        thing = part_at(free[0], self.point) if free else np.zeros_like(own)
        if may_be_near and distance < _IN_REACH and area(thing) < _LIMB * area(own) and may_join(near):
            return near, own | thing
        number = self._owner(thing, may_join)
        return number, (self.ids == number) | thing

    def _owner(self, region: Mask, may_join: Callable[[int], bool] = lambda number: True) -> int:
        if self.target is not None:
            return self.target or self.new_object()
        if known := self.interrupted(region):
            return known
        neighbour = touched(region, self.ids)
        return neighbour if neighbour and may_join(neighbour) else self.new_object()

    def _click(self, number: int) -> Click:
        return Click(id=new_id(), frame=self.frame, x=self.point[0], y=self.point[1], object=number)
