"""A clip that somebody works on: what a click means, and what goes on in the background."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

import cv2
import numpy as np
from jaxtyping import Bool

from tasks.errors import InputError
from tasks.review.corrections import (
    Click,
    ClipReview,
    Correction,
    Outline,
    Painted,
    Stroke,
    gone,
    names_of,
    new_id,
    outlines_of,
    parse_correction,
)
from tasks.review.desk._film import frame_times
from tasks.review.desk._right_of_way import RIGHT_OF_WAY
from tasks.review.desk._search import ClipSearch
from tasks.review.desk._watch import ClipWatch
from tasks.review.outlines import Pointing, is_outlined
from tasks.review.pixels import Pixel, touched
from tasks.segmentation import cuts_of
from tasks.segmentation.measures import read_measures
from tasks.visualisation.pictures import Picture

Done = TypeVar("Done", bound=Painted)

_DRAWN_SECONDS = 0.1  # in which the page fetches and draws what a click has changed
_AROUND = 24  # frames: an object that is missing for longer is not taken for the same
_COMMON = 0.3  # share of a region that lies where the object was


@dataclass
class Job:
    """Something that takes a while. share: of it that is done. problem: why it failed."""

    share: float = 0.0
    problem: str = ""
    is_done: bool = False


class OpenClip:
    """The result of one clip under review. Raises InputError when its corrections can not be read."""

    def __init__(self, folder: Path) -> None:
        self.clip = ClipReview(folder)
        self.watch = ClipWatch(self.clip, cuts_of(folder))
        self.saving: Job | None = None
        self.filming: Job | None = None
        self.search: ClipSearch | None = None
        self._lock, self._clicking = threading.Lock(), threading.Lock()

    @cached_property
    def times(self) -> list[float]:
        """When each frame is shown, in seconds since the first."""
        if known := read_measures(self.clip.folder):
            return known[0]
        return frame_times(self.clip.folder / "overlay.mp4", self.clip.num_frames)

    def searching(self) -> ClipSearch:
        """Return what looks for corrections in all frames."""
        with self._lock:
            if self.search is None or not self.search.go_on():
                self.search = ClipSearch(self.clip)
            return self.search

    def catch_up(self) -> None:
        """Look for what is not in all frames yet: after a restart, an undo or a redo."""
        if self.clip.next_unspread():
            self.searching().look_again()

    def undo(self) -> bool:
        """Take back the last correction; return whether there was one."""
        is_done = self.clip.undo()
        self.catch_up()
        return is_done

    def redo(self) -> bool:
        """Do again what was undone last; return whether there was something."""
        is_done = self.clip.redo()
        self.catch_up()
        return is_done

    def objects(self) -> list[tuple[int, str]]:
        """Return the id and the name, which may be empty, of each object."""
        names = names_of(self.clip.corrections)
        marked = {each.object for each in self.clip.corrections if isinstance(each, Painted)}
        there = {*self.watch.overview.spans, *marked} - gone(self.clip.corrections) - {0}
        return [(number, names.get(number, "")) for number in sorted(there)]

    def click(self, frame: int, point: Pixel, target: int | None, picture: Picture | bytes) -> Click | Outline | None:
        """Correct what somebody pointed at; return None where that changes nothing.

        target: as in ``Pointing``. picture: the frame, at any size, or a file of it.
        """
        with RIGHT_OF_WAY.taken(_DRAWN_SECONDS), self._clicking:  # each builds on the one before
            return self._paint(*self.searching().read(self._pointing(frame, point, target), picture))

    def expect_click(self, frame: int, point: Pixel, target: int | None, picture: Picture | bytes) -> bool:
        """Do what takes long of a click, while the pointer is on its way; return False where more is to be done."""
        with RIGHT_OF_WAY.taken():
            return self.searching().expect(self._pointing(frame, point, target), picture)

    def _pointing(self, frame: int, point: Pixel, target: int | None) -> Pointing:
        (x, y), (height, width) = point, self.clip.size
        if not (x < width and y < height):
            raise InputError(f"pixel {x}, {y}: the frame has {width} columns and {height} rows")
        return Pointing(
            frame=frame,
            point=point,
            target=target,
            ids=self.clip.ids(frame),
            corrections=self.clip.corrections,
            new_object=self.clip.new_object,
            is_outlined=lambda it: is_outlined(frame, self.clip.key_frames(outlines_of(it, self.clip.corrections))),
            interrupted=lambda region: self._lost(frame, region) or self._interrupted(frame, region),
        )

    def _lost(self, frame: int, region: Bool[np.ndarray, "H W"]) -> int | None:
        """Return the object that was found in a region, and is still seen elsewhere in the frame."""
        counts = np.bincount(self.clip.found(frame)[region], minlength=2)
        number = int(counts[1:].argmax()) + 1
        is_seen = (self.clip.ids(frame)[~region] == number).any()
        return number if is_seen and counts[number] > _COMMON * counts.sum() else None

    def _interrupted(self, frame: int, region: Bool[np.ndarray, "H W"]) -> int | None:
        """Return the object that is not seen in a frame, but lies where the region is in one of the frames around."""
        near = []
        for number, spans in self.watch.overview.spans.items():
            closest = min((max(first, min(frame, last)) for first, last in spans), key=lambda at: abs(at - frame))
            if 0 < abs(closest - frame) <= _AROUND:
                near.append((abs(closest - frame), closest, number))
        for _, closest, number in sorted(near):
            mask = self.clip.ids(closest) == number
            if (mask & region).sum() > _COMMON * min(mask.sum(), region.sum()):
                return number
        return None

    def correct(self, given: Mapping[str, Any]) -> Correction | None:
        """Take a correction by its fields, without an id; return None where it changes nothing.

        The object "new" is one that was not there; a stroke without any belongs to what it touches.
        Raises InputError for what is no correction.
        """
        wanted = {**given, "id": new_id()}
        if wanted.get("do") == "part":
            wanted["into"] = self.clip.new_object()
        is_open = wanted.get("do") == "stroke" and wanted.get("object") is None
        if is_open or wanted.get("object") == "new":
            wanted["object"] = self.clip.new_object()
        done = parse_correction(wanted)
        if isinstance(done, Click | Outline):
            raise InputError("a click needs the picture that somebody clicked on")
        if isinstance(done, Stroke):
            mask = drawn(done.points, done.radius, self.clip.size)
            if is_open and (number := touched(mask, self.clip.ids(done.frame))):
                done = done.model_copy(update={"object": number})
            return self._paint(done, mask)
        self.clip.correct(done)
        return done

    def _paint(self, done: Done, mask: Bool[np.ndarray, "H W"]) -> Done | None:
        if not self.clip.paint(done, mask):
            return None
        self.searching().look_again()
        return done


def drawn(points: tuple[tuple[int, int], ...], radius: float, size: tuple[int, int]) -> Bool[np.ndarray, "H W"]:
    """Return the pixels under a round brush that is moved through points (x, y)."""
    canvas = np.zeros(size, np.uint8)
    corners = np.array(points, np.int32).reshape(-1, 1, 2)
    cv2.polylines(canvas, [corners], False, 1, max(1, round(2 * radius)))
    for x, y in (points[0], points[-1]):
        cv2.circle(canvas, (x, y), round(radius), 1, cv2.FILLED)
    return canvas.astype(bool)
