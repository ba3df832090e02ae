"""Interpret a click: decide which object it edits, and compute its mask in the clicked frame."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np

from model.masks.shapes import Ids, Mask, Pixel, area, click_disc, component_at, nearest_object, touching_object
from tasks.review.corrections import Click, Correction, Prompt, new_id, prompt_points
from tasks.review.segmenter import FrameSegmenter

# of a click from an object, in the units of ``nearest_object``
_EDGE_DISTANCE = 0.1
_NEAR_DISTANCE = 0.6

_MAX_PART_FRACTION = 0.3  # of an object's area; a smaller region near it may be one of its parts
_MAX_TAKEN_FRACTION = 0.8  # of an object's area; a click that moves pixels to another object prefers to leave the rest


@dataclass(frozen=True, kw_only=True, eq=False)
class ClickContext:
    """A click and the state of the clip that it applies to.

    Attributes:
        target: The selected object, 0 for a new one, or None to decide automatically: a click on a mask removes, and
            a click on the background extends an object or creates a new one.
        ids: The frame's id map after ``corrections``.
        new_object: Returns an unused object id.
        former_owner: Returns the object that recently covered a region and has lost it, if there is one.
        is_refined: Returns whether earlier prompts have refined an object's mask in this frame.
    """

    frame: int
    point: Pixel
    target: int | None
    ids: Ids
    corrections: Sequence[Correction]
    new_object: Callable[[], int]
    former_owner: Callable[[Mask], int | None]
    is_refined: Callable[[int], bool]

    @property
    def clicked(self) -> int:
        """The id under the click."""
        return int(self.ids[self.point[::-1]])

    @property
    def removes(self) -> bool:
        """Whether this is a negative click. With a selected object, a click only adds."""
        return self.clicked > 0 and self.target is None

    def is_needless(self, *, on_mask: bool | None = None) -> bool:
        """Return whether the pixel is already as the user wants it.

        ``on_mask`` is whether the user saw a mask there. If an earlier click or its propagation has changed that since,
        this click would do the opposite of what was meant.
        """
        if self.target is None:
            return on_mask is not None and on_mask != self.removes
        return self.clicked > 0 and self.clicked == self.target

    def as_local_edit(self, predict_region: Callable[[int], Mask]) -> tuple[Click | Prompt, Mask]:
        """Change only the region around the click. ``predict_region`` gets the id that the region is to have."""
        region = predict_region(0 if self.removes else self.target or self.new_object())
        return self._click(0 if self.removes else self._owner(region)), region

    def as_prompt(self, segmenter: FrameSegmenter) -> tuple[Click | Prompt, Mask]:
        """Segment the object again with SAM 2.

        The result is a plain ``Click`` if a whole component is removed, or if there is no object at a positive click,
        which then marks a small disc.
        """
        ids = self.ids
        x, y = self.point
        adds = not self.removes
        object_id, mask = self._object_to_extend(segmenter) if adds else (self.clicked, ids == self.clicked)
        if not adds and (component := segmenter.component_to_remove(mask, self.point)) is not None:
            mask = mask & ~component
            if area(mask) < 2 * area(component):  # tracking the rest would not remove so large a component elsewhere
                return self._click(0), component
        if mask.any() and (ids == object_id).any():
            earlier = prompt_points(object_id, self.corrections).get(self.frame, {})
            clicks = {at: label for at, label in earlier.items() if mask[at[::-1]] == label} | {self.point: adds}
            mask = segmenter.segment(mask, self.point, clicks, is_refined=self.is_refined(object_id))
        mask = mask & ((ids == 0) | (ids == object_id) | (ids == self.clicked))
        if mask.any():
            return Prompt(id=new_id(), frame=self.frame, x=x, y=y, object=object_id, adds=adds, merges=adds), mask
        if adds:
            return self._click(object_id), click_disc(self.point, ids.shape)
        return self._click(0), ids == object_id

    def _object_to_extend(self, segmenter: FrameSegmenter) -> tuple[int, Mask]:
        """Return the object that a positive click belongs to, and a rough mask to prompt with."""
        nearest, distance = nearest_object(self.ids, self.point)
        nearest_mask = self.ids == nearest
        at_edge = distance < _EDGE_DISTANCE
        may_be_nearest = not self.clicked and self.target in (None, nearest)

        @cache
        def may_join(object_id: int) -> bool:
            is_selected = self.target is not None
            return is_selected or not segmenter.is_separate(self.ids == object_id, self.point, at_edge=at_edge)

        if may_be_nearest and at_edge and may_join(nearest):
            return nearest, nearest_mask
        editable = self.ids == self.clicked
        options = [each & editable for each in segmenter.objects_at(self.point)]
        if self.clicked:
            options = [each for each in options if area(each) < _MAX_TAKEN_FRACTION * area(editable)] or options
        region = component_at(options[0], self.point) if options else np.zeros_like(editable)
        is_small = area(region) < _MAX_PART_FRACTION * area(nearest_mask)
        if may_be_nearest and distance < _NEAR_DISTANCE and is_small and may_join(nearest):
            return nearest, nearest_mask | region
        object_id = self._owner(region, may_join)
        return object_id, (self.ids == object_id) | region

    def _owner(self, region: Mask, may_join: Callable[[int], bool] = lambda object_id: True) -> int:
        if self.target is not None:
            return self.target or self.new_object()
        if former := self.former_owner(region):
            return former
        neighbour = touching_object(region, self.ids)
        return neighbour if neighbour and may_join(neighbour) else self.new_object()

    def _click(self, object_id: int) -> Click:
        return Click(id=new_id(), frame=self.frame, x=self.point[0], y=self.point[1], object=object_id)
