"""From the outline of an object in one frame to its outlines in all others of the shot.

SAM 2 takes half a second a frame on two cores. So it looks at key frames alone, closely around the object, and the
optical flow gives the frames between them. Each further click takes other key frames, and so adds to those before.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import zip_longest

import cv2
import numpy as np

from model.sam2 import Memory, Sam2
from tasks.compute import mapped
from tasks.review.outlines._view import Sought, View
from tasks.review.pixels import (
    KeyFrame,
    Mask,
    Pixel,
    amended,
    area,
    between,
    carried,
    close_around,
    depth,
    part_at,
    parts,
)
from tasks.visualisation.pictures import Picture

_KEY_FRAMES, _LONGEST_STEP = 10, 10  # of a short shot; frames between two of a long one
_PATIENCE = 8  # key frames in a row without the object, after which it is looked for only where it has a mask
_FOUND, _OUTLINED = 0.1, 0.2  # votes of a mask of before: as it was found, and after an earlier click
_TRUST = 1.0  # logit of a mask that an earlier click outlined: it stays where the network is in doubt
_THIN = 0.05  # of the side of its window, which no pixel of a rope or a stick lies inside
_CUT = 12  # levels of 255, by which the frames at the border of two pieces differ on average where a shot ends


@dataclass(frozen=True, eq=False)
class Stretch:
    """The masks of a key frame and of the frames that lead to it. share: of the work, done so far."""

    key_frame: int
    masks: Mapping[int, Mask]
    share: float


def key_frames(start: int, end: int, step: float, known: Collection[int], needed: Collection[int]) -> list[int]:
    """Return frames after ``start`` up to ``end``, forward or back, about ``step`` apart.

    known: key frames of earlier clicks, which are kept away from. needed: are taken in any case.
    """
    low, high = sorted((start, end))
    chosen = {end, *(frame for frame in needed if low < frame < high)}
    even = np.linspace(start, end, 1 + round((high - low) / step)).round().astype(int)[1:-1].tolist()
    shifts = sorted(range(-int(step / 2), math.ceil(step / 2)), key=abs)
    for frame in even:
        near = [frame + shift for shift in shifts if low < frame + shift < high]
        if chosen.isdisjoint(near):
            chosen.add(max(near, key=lambda at: _distance(at, known), default=end))
    return sorted(chosen - {start}, reverse=end < start)


def shot_around(frame: int, num_frames: int, borders: Collection[int], picture: Callable[[int], Picture]) -> range:
    """Return the frames of a shot. borders: first frames of pieces, which begin at cuts, and in long shots too."""

    def is_cut(first: int) -> bool:
        pair = (cv2.resize(picture(at), (32, 18), interpolation=cv2.INTER_AREA) for at in (first - 1, first))
        return bool(cv2.absdiff(*pair).mean() > _CUT)

    begin = next((at for at in sorted(borders, reverse=True) if at <= frame and is_cut(at)), 0)
    return range(begin, next((at for at in sorted(borders) if at > frame and is_cut(at)), num_frames))


@dataclass(frozen=True, kw_only=True, eq=False)
class Follower:
    """Follows one object.

    picture, before: of a frame; the object's mask until the click.
    clicks: earlier ones by frame, and whether each is of the object. known: their key frames. confirmed: frames whose
    masks are right.
    """

    network: Sam2
    picture: Callable[[int], Picture]
    before: Callable[[int], Mask]
    clicks: Mapping[int, Mapping[Pixel, bool]] = field(default_factory=dict)
    known: Collection[int] = ()
    confirmed: Collection[int] = ()

    def follow(self, frame: int, mask: Mask, shot: range) -> Iterator[Stretch]:
        """Yield the masks in a shot from that of one frame, the nearest first."""
        start = KeyFrame(frame, self.picture(frame), mask, self.before(frame))
        given = View.of(self.network, start.picture, close_around(mask)).remember(mask)
        step = min(max(1, len(shot) / _KEY_FRAMES), _LONGEST_STEP)
        ways = [key_frames(frame, end, step, self.known, self.confirmed) for end in (shot[-1], shot[0])]
        in_turn = zip_longest(*(self._one_way(start, given, frames) for frames in ways))
        for number, (first, last) in enumerate((pair for both in in_turn for pair in both if pair), 1):
            yield Stretch(last.frame, self._masks(first, last), number / sum(map(len, ways)))

    def _one_way(self, last: KeyFrame, given: Memory, frames: list[int]) -> Iterator[tuple[KeyFrame, KeyFrame]]:
        """Yield each key frame with the one before it."""
        recent: list[Memory] = []
        seen, missed = last.mask, 0
        is_thin = bool(depth(seen).max() < _THIN * close_around(seen).area ** 0.5)
        for frame in frames:
            picture, before = self.picture(frame), self.before(frame)
            mask, missed = before, missed + 1
            if missed <= _PATIENCE or before.any():
                expected = carried(seen, last.picture, picture) | seen if missed == 1 else before
                expected = expected | self._near(frame, before, expected)
                view, found = self._find(frame, picture, expected, before, Sought([given], recent, is_thin))
                if frame in self.confirmed:
                    found = before
                elif found is not None:
                    found = _as_clicked(found, before, self.clicks.get(frame, {}))
                if found is not None and found.any():
                    recent, seen, missed = [] if frame == frames[-1] else [view.remember(found)], found, 0
                    mask = found | _other_things(before, found)
            yield last, (last := KeyFrame(frame, picture, mask, before))

    def _near(self, frame: int, before: Mask, expected: Mask) -> Mask:
        """Return the parts of a mask that are looked at: of an outline also those beyond a post or a tree."""
        if is_outlined(frame, self.known):
            return before & ~_other_things(before, expected)
        return parts(before, expected, lambda size, common: common > 0)

    def _find(
        self, frame: int, picture: Picture, expected: Mask, before: Mask, sought: Sought
    ) -> tuple[View, Mask | None]:
        """Look where the object is expected, and once more from farther away if it is not all there."""
        trust = _TRUST if is_outlined(frame, self.known) and before.any() else 0.0
        view = View.of(self.network, picture, close_around(expected, 0.3))
        found = view.find(sought, before, trust)
        if view.window.area < expected.size and (found is None or view.window.cuts(found)):
            wider = close_around(expected, 3.0) if found is None else close_around(found, 1.0)
            view = View.of(self.network, picture, wider)
            found = view.find(sought, before, trust)
        return view, found

    def _masks(self, first: KeyFrame, last: KeyFrame) -> dict[int, Mask]:
        """Return the masks after one key frame up to the next. Those of earlier clicks serve as key frames too."""
        if all(np.array_equal(key.mask, key.before) for key in (first, last)):
            return {}

        frames = range(last.frame, first.frame, 1 if last.frame < first.frame else -1)

        def earlier_key(frame: int) -> KeyFrame:
            picture, before = self.picture(frame), self.before(frame)
            mask = _as_clicked(amended((first, last), frame, picture, before), before, self.clicks.get(frame, {}))
            return KeyFrame(frame, picture, mask, before)

        earlier = mapped(earlier_key, (frame for frame in frames[1:] if frame in self.known), 2)
        keys = {key.frame: key for key in (first, *earlier, last)}

        def mask_of(frame: int) -> Mask:
            if frame in keys:
                return keys[frame].mask
            around = keys[max(at for at in keys if at < frame)], keys[min(at for at in keys if at > frame)]
            weight = _OUTLINED if is_outlined(frame, self.known) else _FOUND
            return between(around, frame, self.picture(frame), self.before(frame), weight)

        return dict(zip(frames, mapped(mask_of, frames, 2), strict=True))


def is_outlined(frame: int, known: Collection[int]) -> bool:
    """Return whether earlier clicks have reached a frame. known: their key frames."""
    return _distance(frame, known) <= _LONGEST_STEP


def _as_clicked(found: Mask, before: Mask, clicks: Mapping[Pixel, bool]) -> Mask:
    """Return a new mask without the changes that go against earlier clicks in its frame."""
    for point, is_in in clicks.items():
        if found[point[::-1]] != is_in:
            found = found ^ part_at(found ^ before, point)
    return found


def _other_things(before: Mask, found: Mask) -> Mask:
    """Return what stays of a mask beside a new outline: large parts apart from it, which are things of their own."""
    return parts(before, found, lambda size, common: (common == 0) & (2 * size > area(found)))


def _distance(frame: int, others: Collection[int]) -> float:
    return min((abs(frame - other) for other in others), default=math.inf)
